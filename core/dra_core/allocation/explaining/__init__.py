"""Explains why a pod gets no devices, and suggests changes with which it would."""
