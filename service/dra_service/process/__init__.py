"""What every long-running program has: settings, logs, threads, probes, metrics."""
