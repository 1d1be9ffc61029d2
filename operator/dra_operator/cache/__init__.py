"""The watches, which kopf runs, and the store of the watched objects."""
