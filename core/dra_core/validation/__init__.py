"""The API server's validation of resource.k8s.io objects, offline.

Validators take JSON data of ``resource.k8s.io/v1``; convert other versions first. Field paths and
error types are those of the API server, messages are our own.
"""
