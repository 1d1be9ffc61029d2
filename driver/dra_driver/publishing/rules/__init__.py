"""Turns the pools of a driver into ResourceSlices that the API server accepts."""
