"""Reads manifests with the rules of kubectl, for ``dra`` and the sandbox."""
