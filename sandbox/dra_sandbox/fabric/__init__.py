"""A simulated fabric whose manager attaches devices to nodes.

It stands in for a vendor's product and does not depend on Kubernetes. ``python -m
dra_sandbox.fabric`` runs the manager, with simulated latency, capacity and faults;
:mod:`dra_fabric_client` is its client.
"""
