"""Chooses devices for the claims of a pod on one node, as Kubernetes' ``structured`` does."""
