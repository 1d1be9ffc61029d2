"""The commands of ``dra``."""
