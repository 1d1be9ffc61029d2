"""The schema of resource.k8s.io: types, fields and feature gates by version."""
