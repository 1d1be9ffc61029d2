"""Builds the container image of driver and operator: ``make wheels`` and ``make image``."""
