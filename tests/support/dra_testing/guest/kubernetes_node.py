"""Makes the guest a node of a test cluster, with containerd, the kubelet and systemd's cgroups."""

from __future__ import annotations

import json
import shutil
from collections.abc import Sequence
from pathlib import Path

from dra_testing.guest.image import ADDRESS, Image
from testcluster import images, kubeconfig, network, packages, processes, versions
from testcluster.cluster import Cluster
from testcluster.polling import wait_for

#: With this name, the API server reaches the kubelet at a port that QEMU opens on loopback.
NAME = "localhost"
#: What the control plane needs for such a node. A starved guest can be silent for minutes.
CONTROL_PLANE_FLAGS = {
    "kube-apiserver": ("--kubelet-preferred-address-types=Hostname",),
    "kube-controller-manager": ("--node-monitor-grace-period=2h",),
}
_BUSYBOX_OF_THE_MANUAL = "docker.io/library/busybox:1.37"
_CONTAINERD = f"""
version = 3
[plugins."io.containerd.cri.v1.images".pinned_images]
sandbox = "{images.PAUSE}"
[plugins."io.containerd.cri.v1.runtime".cni]
bin_dirs = ["/usr/lib/cni"]
use_internal_loopback = true
[plugins."io.containerd.cri.v1.runtime".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = {{SystemdCgroup = true}}
"""
_CONTAINERD_UNIT = """
[Unit]
After=network.service apparmor.service
[Service]
Type=notify
Delegate=yes
KillMode=process
ExecStartPre=modprobe overlay
ExecStartPre=nft -f /etc/masquerade.nft
ExecStart=containerd
"""
_KUBELET_UNIT = f"""
[Unit]
After=containerd.service
[Service]
Restart=always
RestartSec=10
ExecStart=kubelet --config=/etc/kubernetes/kubelet.json --kubeconfig=/etc/kubernetes/kubeconfig \\
  --node-ip={ADDRESS} --housekeeping-interval=60s
"""
_MASQUERADE = """
add table ip nat
add chain ip nat pods { type nat hook postrouting priority 100; }
add rule ip nat pods oifname eth0 masquerade
"""
_BRIDGE = {
    "type": "bridge",
    "isDefaultGateway": True,
    "ipam": {"type": "host-local", "dataDir": "/run/cni-ipam", "subnet": "10.244.0.0/24"},
}
#: For a containerd on this machine that only unpacks images.
_UNPACKER = """
version = 3
root = "{root}/var/lib/containerd"
state = "{run}/unpacker"
grpc = {{address = "{socket}"}}
disabled_plugins = [
  "io.containerd.grpc.v1.cri", "io.containerd.cri.v1.runtime", "io.containerd.nri.v1.nri",
  "io.containerd.internal.v1.opt",
]
"""


def install(image: Image, cluster: Cluster, kubelet_port: int, archives: Sequence[Path]) -> None:
    """``archives`` are the container images that the node has besides pause and busybox."""
    _add_containerd(image, cluster)
    _add_kubelet(image, cluster, kubelet_port)
    _unpack(image, cluster, [*images.ensure(), *archives])


def _add_programs(image: Image, folder: Path, *names: str) -> None:
    for name in names:
        shutil.copy(folder / name, image.root / "usr/local/bin")


def _add_containerd(image: Image, cluster: Cluster) -> None:
    tools = Path(cluster.record.program("containerd")).parent
    _add_programs(image, tools, "containerd", "containerd-shim-runc-v2")
    pod_network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [_BRIDGE]}
    image.write("/etc/cni/net.d/10-pods.conflist", json.dumps(pod_network))
    image.write("/etc/masquerade.nft", _MASQUERADE)
    image.write("/etc/containerd/config.toml", _CONTAINERD)
    image.add_service("containerd", _CONTAINERD_UNIT)


def _add_kubelet(image: Image, cluster: Cluster, port: int) -> None:
    _add_programs(image, Path(cluster.record.program("kubelet")).parent, "kubelet")
    configuration = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "featureGates": versions.gates(versions.find(cluster.version)),
        "cgroupDriver": "systemd",
        "port": port,
        "tlsCertFile": "/etc/kubernetes/kubelet-server.crt",
        "tlsPrivateKeyFile": "/etc/kubernetes/kubelet-server.key",
        "authentication": {"x509": {"clientCAFile": "/etc/kubernetes/ca.crt"}},
        "resolvConf": "",
        "makeIPTablesUtilChains": False,
        # Measuring the disk usage of pods is costly in an emulator.
        "localStorageCapacityIsolation": False,
    }
    image.write("/etc/kubernetes/kubelet.json", json.dumps(configuration))
    folder = image.root / "etc/kubernetes"
    authority = cluster.authority
    user = f"system:node:{NAME}"
    server = f"https://{network.FIRST_SERVICE}"
    kubeconfig.issue(folder / "kubeconfig", server, authority, user, ["system:nodes"])
    certificate, key = authority.issue("kubelet-server", user=user, hosts=[NAME])
    for file in (authority.certificate, certificate, key):
        shutil.copy(file, folder)
    image.add_service("kubelet", _KUBELET_UNIT)


def _unpack(image: Image, cluster: Cluster, archives: Sequence[Path]) -> None:
    """In the guest, this would take minutes."""
    socket = cluster.run / "unpacker.sock"
    configuration = cluster.layout.config / "unpacker.toml"
    configuration.write_text(_UNPACKER.format(root=image.root, run=cluster.run, socket=socket))
    unpacker = processes.spawn(
        [cluster.record.program("containerd"), f"--config={configuration}"],
        run=cluster.run,
        pid_file=cluster.layout.pid_file("unpacker"),
        log=cluster.layout.log("unpacker"),
        path=packages.search_path(),
    )
    ctr = [cluster.record.program("ctr"), f"--address={socket}", "--namespace=k8s.io", "images"]
    try:
        wait_for("containerd listens", socket.exists)
        for archive in archives:
            processes.output([*ctr, "import", str(archive)])
        processes.output([*ctr, "tag", images.BUSYBOX, _BUSYBOX_OF_THE_MANUAL])
    finally:
        processes.stop([unpacker], grace=30)
