"""The type check of expressions, and the variables and functions that they can use."""
