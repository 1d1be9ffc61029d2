"""What is wrong in a cluster, or on a node: the checks of ``dra doctor``."""
