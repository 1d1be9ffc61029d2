# For PodTemplates and their pods. If a repair needs the host, patch the level to privileged.
apiVersion: v1
kind: Namespace
metadata:
  name: dragoman-repair
  labels:
    pod-security.kubernetes.io/enforce: baseline
