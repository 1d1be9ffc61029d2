"""Allocates devices for claims, and explains why a device cannot be allocated."""
