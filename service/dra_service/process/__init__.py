"""Settings, logging, threads, health probes and metrics for long-running programs."""
