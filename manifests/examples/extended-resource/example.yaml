apiVersion: v1
kind: Pod
metadata:
  name: plain
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep -E '^GPU_DEVICE_' | sort; sleep 1000000"]
      resources:
        limits: {deviceclass.resource.kubernetes.io/gpu.example.com: 1}
