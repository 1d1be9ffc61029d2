# A pod with a CPU of its own. The chart makes the DeviceClass.
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata:
  name: cpu
spec:
  spec:
    devices:
      requests:
        - name: cpu
          exactly: {deviceClassName: cpus.example.com}
---
apiVersion: v1
kind: Pod
metadata:
  name: cpus-user
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: cpu, resourceClaimTemplateName: cpu}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "grep Cpus_allowed_list /proc/self/status; sleep 1000000"]
      resources:
        claims: [{name: cpu}]
        # Without any request, the pod would get no CPU weight for its claim.
        requests: {cpu: 10m}
