"""Settings and tools that all parts of the operator share."""
