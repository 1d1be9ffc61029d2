"""Why a pod is pending, and what would help: the answers of ``dra explain``."""
