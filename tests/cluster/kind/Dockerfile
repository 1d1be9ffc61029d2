# The base image of kind's nodes: what kind's own Dockerfile does, without downloads. The folder files/
# comes from the Go module of kind.
FROM localhost/kind-debian
COPY files/ /
COPY bin/ /usr/local/bin/
RUN chmod 755 /usr/local/bin/* /kind /kind/bin /kind/bin/* \
    && find /etc/systemd/system /etc/containerd /etc/default /etc/crictl.yaml -type f -exec chmod 644 {} + \
    && cd /lib/systemd/system && rm -rf sysinit.target.wants/systemd-tmpfiles-setup.service \
        multi-user.target.wants/* /etc/systemd/system/*.wants/* local-fs.target.wants/* \
        sockets.target.wants/*udev* sockets.target.wants/*initctl* basic.target.wants/* \
    && echo ReadKMsg=no >> /etc/systemd/journald.conf \
    && systemctl enable kubelet containerd undo-mount-hacks && systemctl mask systemd-binfmt \
    && mkdir -p /etc/kubernetes/manifests /opt/cni/bin \
    && cp /usr/lib/cni/host-local /usr/lib/cni/loopback /usr/lib/cni/ptp /usr/lib/cni/portmap /opt/cni/bin/ \
    && ln -s /usr/sbin/runc /usr/local/sbin/runc \
    && ctr oci spec \
        | jq '.hooks.createContainer += [{path: "/kind/bin/mount-product-files.sh"}] | del(.process.rlimits)' \
        > /etc/containerd/cri-base.json \
    # systemd would set them on the whole machine.
    && rm -rf /usr/lib/sysctl.d/* /etc/sysctl.d/* /etc/sysctl.conf \
    # For machines with cgroup v1, and without CAP_SYS_RESOURCE.
    && sed -i 's/restrict_oom_score_adj = false/restrict_oom_score_adj = true/' /etc/containerd/config.toml \
    && sed -i 's/$/ --fail-cgroupv1=false/' /etc/default/kubelet
ENV container=docker
STOPSIGNAL SIGRTMIN+3
ENTRYPOINT ["/usr/local/bin/entrypoint", "/sbin/init"]
