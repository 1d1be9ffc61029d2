"""Converts the results of commands to text and JSON."""
