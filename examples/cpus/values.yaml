# Values for the Helm chart of dragoman.
image:
  repository: localhost/cpus-driver
  tag: "0.1.0"

driver:
  profile: cpus
  name: cpus.example.com
  options: {reserved: 1}
  # The runtime refuses a container whose CPUs two plugins set.
  maxSurge: 0
  extraVolumes:
    # The folder, because a restarted runtime makes a new socket.
    - {name: nri, hostPath: {path: /var/run/nri, type: Directory}}
    # Only this file: the kubelet's folder has the secrets of all pods.
    - {name: cpu-manager, hostPath: {path: /var/lib/kubelet/cpu_manager_state, type: File}}
  extraVolumeMounts:
    - {name: nri, mountPath: /var/run/nri, readOnly: true}
    - {name: cpu-manager, mountPath: /var/lib/kubelet/cpu_manager_state, readOnly: true}

# One operator serves all drivers of a cluster. Turn it on in dragoman's own release.
operator:
  enabled: false
