"""Pools as their ResourceSlices describe them: completeness, devices in use, taints."""
