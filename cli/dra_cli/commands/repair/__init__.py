"""``dra repair start`` and ``dra repair list``."""
