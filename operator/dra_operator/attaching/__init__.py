"""Attaches devices to the nodes of pods that wait for them."""
