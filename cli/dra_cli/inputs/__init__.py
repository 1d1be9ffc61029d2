"""Inputs of commands: files, devices, versions."""
