"""Computes the cost of CEL expressions like Kubernetes: estimated in advance, and at run time."""
