"""Publishes the pools of the driver as ResourceSlices, and keeps these up to date."""
