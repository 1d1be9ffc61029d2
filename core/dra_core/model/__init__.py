"""The types of resource.k8s.io, and a few of dragoman's own, as frozen dataclasses."""
