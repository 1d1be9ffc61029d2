apiVersion: v2
name: dragoman
description: Gives pods devices of their nodes by Dynamic Resource Allocation, and moves pods off failed devices
type: application
version: 0.16.0
appVersion: 0.16.0
kubeVersion: ">=1.34.0-0"
keywords: [dra, devices, fuse, kvm, usb, gpu]
annotations:
  artifacthub.io/license: Apache-2.0
