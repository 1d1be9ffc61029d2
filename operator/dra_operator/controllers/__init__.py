"""A file for each controller, whose ``setup`` adds it to the manager."""
