# Values for the Helm chart of dragoman.
image:
  repository: localhost/network-driver
  tag: "0.1.0"

driver:
  profile: network
  name: network.example.com
  options: {subnet: 198.51.100.0/28}
  # It reports each interface in the status of its claim.
  allowDeviceStatus: true
  # It makes a link on the node. So its probes need a port that is free there.
  hostNetwork: true
  port: 9177
  securityContext: {capabilities: {add: [NET_ADMIN]}}

# One operator serves all drivers of a cluster. Turn it on in dragoman's own release.
operator:
  enabled: false
