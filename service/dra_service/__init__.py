"""What the programs share: settings, logs, probes, metrics, an API client, a manifest reader."""
