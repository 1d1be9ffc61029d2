apiVersion: v1
kind: Namespace
metadata:
  name: dragoman-system
  labels:
    # The driver mounts folders of the host for its sockets and CDI files.
    pod-security.kubernetes.io/enforce: privileged
