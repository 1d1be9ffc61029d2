# A pod that writes to its mount, and asks the daemon about it. The chart makes the DeviceClass.
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata:
  name: pad
spec:
  spec:
    devices:
      requests:
        - name: pad
          exactly: {deviceClassName: scratch.example.com}
---
apiVersion: v1
kind: Pod
metadata:
  name: scratch-user
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: pad, resourceClaimTemplateName: pad}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "cd /scratch/*; date >>data/starts; cat daemon/usage; sleep 1000000"]
      resources:
        claims: [{name: pad}]
