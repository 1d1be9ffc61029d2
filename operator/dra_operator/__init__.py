"""The operator: evicts pods from tainted devices, and attaches devices to nodes."""
