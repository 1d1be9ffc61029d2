# A Deployment creates a new pod while the old one is still stopping. On full nodes, a class such as
# system-cluster-critical would then preempt a pod, also without surge.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: dragoman-operator
value: 1000000000
preemptionPolicy: Never
description: The highest priority below that of the system's pods. Its pods wait for room, and preempt none.
