"""Warnings about objects that are valid but probably wrong."""
