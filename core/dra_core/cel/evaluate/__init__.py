"""Evaluates CEL expressions after they have been parsed and type-checked."""
