# For `make kind-up`, which loads localhost/dragoman:dev into the nodes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../demo]
