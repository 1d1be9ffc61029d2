"""``dra drain``, ``cordon`` and ``undrain``, and what ``dra repair`` shares with them."""
