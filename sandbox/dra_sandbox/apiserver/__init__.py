"""The API server of the sandbox: :class:`ApiServer`."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dra_sandbox.apiserver.server import ApiServer

__all__ = ["ApiServer"]


def __getattr__(name: str) -> object:
    """Imports the HTTP server on first use: ``dra simulate`` needs only the types of the API."""
    if name != "ApiServer":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from dra_sandbox.apiserver.server import ApiServer  # noqa: PLC0415

    return ApiServer
