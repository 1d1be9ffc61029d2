"""Drains the devices of each DeviceMaintenance."""
