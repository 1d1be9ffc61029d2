"""Settings, signals, probes and metrics of the program."""
