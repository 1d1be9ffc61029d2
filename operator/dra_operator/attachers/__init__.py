"""Example attachers."""
