# Two ports of the network, for a pod on any node.
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: two-ports
spec:
  devices:
    requests:
      - name: ports
        exactly:
          deviceClassName: ports.example.com
          count: 2
