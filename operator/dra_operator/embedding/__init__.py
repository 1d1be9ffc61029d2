"""Runs the operator beside the kopf handlers of a user. Start reading at ``hooks.py``."""
