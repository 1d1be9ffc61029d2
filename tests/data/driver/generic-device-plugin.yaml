# Configurations that people use with generic-device-plugin, after public repositories and manuals. The
# values of --device stand in the list `devices`.
---  # MicroShift, all kinds of groups
domain: device.microshift.io
devices:
  - {name: serial, groups: [{paths: [{path: /dev/ttyUSB*}]}, {paths: [{path: /dev/ttyACM*}]}]}
  - {name: video, groups: [{paths: [{path: /dev/video0}]}]}
  - {name: fuse, groups: [{count: 10, paths: [{path: /dev/fuse}]}]}
  - {name: audio, groups: [{count: 10, paths: [{path: /dev/snd}]}]}
  - {name: capture, groups: [{paths: [{path: /dev/snd/controlC0}, {path: /dev/snd/pcmC0D0c}]}]}
---  # MicroShift, with every key of a path
devices:
  - name: fakeserial
    groups:
      - count: 1
        paths:
          - path: /dev/ttyPipeB0
            mountPath: /dev/myrenamedserial
            permissions: mrw
            readOnly: false
            type: Device
            limit: 1
---  # a CH340 serial converter by its USB identity
devices:
  - {name: ch340, groups: [{usb: [{vendor: "1a86", product: "7523"}]}]}
---  # USB identity in the notation of lsusb -v
devices:
  - {name: converter, groups: [{usb: [{vendor: "0x1a86", product: "0x7523", serial: ""}]}]}
---  # a hardware security module
devices:
  - {name: thales-hsm, groups: [{paths: [{path: /dev/k7pf0}]}]}
---  # the kernel log, for an agent without privileges
devices:
  - {name: kmsg, groups: [{paths: [{path: /dev/kmsg}]}]}
---  # an integrated GPU that several media servers use
domain: devic.es
log-level: info
devices:
  - {name: dri, groups: [{count: 10, paths: [{path: /dev/dri/renderD128}]}]}
---  # a GPU for ROCm, with the whole folder
devices:
  - {name: dri, groups: [{count: 4, paths: [{path: /dev/dri}, {path: /dev/kfd}]}]}
---  # virtual machines and VPNs, for pods from before version 0.2.0
domain: squat.ai
devices:
  - {name: kvm, groups: [{count: 1000, paths: [{path: /dev/kvm}]}]}
  - {name: tun, groups: [{count: 1000, paths: [{path: /dev/net/tun}]}]}
---  # a Zigbee coordinator by its link
devices:
  - name: zigbee
    groups:
      - paths:
          - path: /dev/serial/by-id/usb-ITead_Sonoff_Zigbee_3.0_USB_Dongle_Plus*
            mountPath: /dev/ttyUSB0
---  # an optical drive with both of its nodes
devices:
  - {name: cdrom, groups: [{paths: [{path: /dev/sr0}, {path: /dev/sg0}]}]}
---  # a board with its serial number
device:
  - name: board
    groups: [{usb: [{vendor: "1209", product: "000F", serial: "00000001"}]}]
