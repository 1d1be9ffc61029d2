# Values for the Helm chart of dragoman.
image:
  repository: localhost/vfio-driver
  tag: "0.1.0"

driver:
  profile: vfio
  name: vfio.example.com
  options:
    # The cards that claims may take from the host, such as "0000:3b:00.0 0000:3b:00.1".
    addresses: ""
    sys: /host/sys
    dev: /host/dev
  # The pod's own /sys hides the host's network interfaces, and its /dev gets no new files.
  extraVolumes:
    - {name: sys, hostPath: {path: /sys}}
    - {name: dev, hostPath: {path: /dev}}
  extraVolumeMounts:
    - {name: sys, mountPath: /host/sys}
    - {name: dev, mountPath: /host/dev, readOnly: true}
  # It writes to sysfs, and opens the file of a group to see whether a process still has it.
  securityContext: {privileged: true}
  # A second instance could scan a card while the first is switching it.
  maxSurge: 0

# One operator serves all drivers of a cluster. Turn it on in dragoman's own release.
operator:
  enabled: false
