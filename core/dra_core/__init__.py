"""Data types and rules of Dynamic Resource Allocation (DRA) for Kubernetes.

This package does no I/O, reads no clock and writes no logs: callers pass data in and act on the
results.
"""

__version__ = "0.16.0"
