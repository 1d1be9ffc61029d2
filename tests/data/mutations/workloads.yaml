apiVersion: v1
kind: Pod
metadata: {name: w, labels: {app: w}}
spec: {priorityClassName: high, runtimeClassName: rc, nodeSelector: {zone: a}, tolerations: [{key: gpu, value: "5", effect: NoSchedule}], resourceClaims: [{name: g, resourceClaimTemplateName: t}], initContainers: [{name: i, image: a, restartPolicy: Always, resources: {requests: {cpu: 200m}}}], containers: [{name: a, image: a, env: [{name: A, value: b}], ports: [{containerPort: 80}], resources: {claims: [{name: g}], requests: {cpu: "1", memory: 1Gi}, limits: {memory: 2Gi}}}], volumes: [{name: v, emptyDir: {}}], topologySpreadConstraints: [{maxSkew: 1, minDomains: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, matchLabelKeys: [k], labelSelector: {matchLabels: {app: w}}}], affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: gen, operator: Gt, values: ["1"]}]}]}, preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {matchExpressions: [{key: zone, operator: In, values: [a]}]}}]}, podAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone, labelSelector: {matchLabels: {app: other}}}]}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: server}
spec:
  replicas: 2
  selector: {matchLabels: {app: server}}
  strategy: {rollingUpdate: {maxSurge: 1}}
  template:
    metadata: {labels: {app: server}}
    spec: {tolerations: [{key: gpu, value: "5"}], resourceClaims: [{name: g, resourceClaimTemplateName: t}], containers: [{name: a, image: a, resources: {claims: [{name: g}]}}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: batch}
spec:
  parallelism: 2
  completions: 4
  template:
    spec: {restartPolicy: Never, tolerations: [{operator: Exists}], containers: [{name: a, image: a, resources: {limits: {example.com/gpu: "1"}}}]}
