apiVersion: dragoman.internal/v1alpha1
kind: DeviceMaintenance
metadata: {name: firmware}
spec: {devices: [{drivr: gpu.example.com, expression: "device.attributes["}]}
