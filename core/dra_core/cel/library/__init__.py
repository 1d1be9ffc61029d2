"""The functions that CEL expressions can call, with one module for each group of functions."""
