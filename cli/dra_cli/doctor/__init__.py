"""The cluster and node checks of ``dra doctor``."""
