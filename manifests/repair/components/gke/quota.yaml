apiVersion: v1
kind: ResourceQuota
metadata:
  name: critical-pods
  namespace: dragoman-repair
spec:
  hard: {pods: "1000"}
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [system-node-critical]}
