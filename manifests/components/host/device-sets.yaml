# Which devices to offer, besides fuse, tun, kvm and render: docs/host-devices.md. Changes apply within
# a minute or two, without a restart. `dra host list -f sets.yaml` shows what a node has.
apiVersion: v1
kind: ConfigMap
metadata:
  name: dragoman-device-sets
  namespace: dragoman-system
data:
  sets.yaml: |
    sets: {}
    #  zigbee:
    #    usb: [{vendor: "10c4", product: "ea60"}]
    #    give: [tty]
    #    alias: /dev/zigbee
