"""The four kinds of patch, and field ownership. Pure functions on JSON objects."""
