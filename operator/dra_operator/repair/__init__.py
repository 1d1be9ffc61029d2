"""Drains, repairs, tests and returns the failed devices of each DeviceRepairPolicy."""
