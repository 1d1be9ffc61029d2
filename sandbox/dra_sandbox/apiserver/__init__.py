"""The API server of the sandbox: :class:`ApiServer`."""

from dra_sandbox.apiserver.server import ApiServer

__all__ = ["ApiServer"]
