"""Asks the driver for the health of its devices, and taints those that have failed."""
