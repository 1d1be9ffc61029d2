"""Pools as their ResourceSlices describe them: completeness, devices, taints."""
