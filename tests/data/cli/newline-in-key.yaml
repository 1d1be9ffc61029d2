apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: c}
spec: {"a\n::notice::b": 1}
