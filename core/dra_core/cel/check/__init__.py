"""Checks the types in a CEL expression, and declares the variables and functions it can use."""
