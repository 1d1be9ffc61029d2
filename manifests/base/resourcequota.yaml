# GKE creates pods with this priority class only in namespaces that have a quota for it. It limits nothing.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: dragoman-driver
  namespace: dragoman-system
spec:
  hard: {pods: 1G}
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [system-node-critical]}
