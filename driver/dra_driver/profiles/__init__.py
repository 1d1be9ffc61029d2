"""Example drivers for simulated devices, one file for each."""
