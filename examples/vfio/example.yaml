# A pod that gets a card, as the launcher of a virtual machine would. The chart makes the DeviceClass.
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata:
  name: card
spec:
  spec:
    devices:
      requests:
        - name: card
          exactly: {deviceClassName: vfio.example.com}
---
apiVersion: v1
kind: Pod
metadata:
  name: vfio-user
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: card, resourceClaimTemplateName: card}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep ^VFIO_; ls /dev/vfio; sleep 1000000"]
      resources:
        claims: [{name: card}]
