"""Reads the inputs of ``dra`` commands from files, an API server or the local node."""
