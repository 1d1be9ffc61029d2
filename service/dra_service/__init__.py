"""Shared code for long-running programs: settings, logs, probes, metrics and an API client."""
