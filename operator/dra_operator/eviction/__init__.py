"""Evicts pods from tainted devices."""
