# Values for the Helm chart of dragoman.
image:
  repository: localhost/scratch-driver
  tag: "0.1.0"

driver:
  profile: scratch
  name: scratch.example.com
  options: {count: 4, mebibytes: 16}
  # Otherwise its mounts would stay in its own container, and pods would get the folder below.
  mountPropagation: Bidirectional
  securityContext: {privileged: true}
  # The daemons end with the old pod, so the new one must start after that.
  maxSurge: 0

# One operator serves all drivers of a cluster. Turn it on in dragoman's own release.
operator:
  enabled: false
