# For a kind cluster whose nodes have loaded localhost/dragoman:dev.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../demo]
