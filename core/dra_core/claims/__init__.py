"""Binding conditions, evictions, CDI documents, and what a pending pod waits for."""
