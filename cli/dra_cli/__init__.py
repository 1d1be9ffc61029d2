"""The command-line tool ``dra``."""
