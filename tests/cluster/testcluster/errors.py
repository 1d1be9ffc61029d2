"""Errors of test clusters.

::

    ClusterError            anything; the message names the object, the reason and the fix
    ├── Unavailable         this machine lacks a tool, a right or the right operating system
    ├── BuildFailed         a build failed
    ├── StartFailed         a component ended or was not ready in time; contains the end of its log
    └── ApiError            the API server answered with a status of 400 or more
        └── NotFound        the API server answered with status 404
"""

from __future__ import annotations

from typing import Any


class ClusterError(Exception):
    """Base of all errors. Their messages are clear without a traceback."""


class Unavailable(ClusterError):
    """The machine does not meet a requirement; fixtures skip the test."""


class BuildFailed(ClusterError):
    """A build from Go modules ended with an error."""


class StartFailed(ClusterError):
    """A component ended early or was not ready in time."""


class ApiError(ClusterError):
    """A response of the API server with an HTTP status of 400 or more.

    ``status`` is the HTTP status, ``body`` the decoded ``Status`` object (or text).
    """

    def __init__(self, method: str, path: str, status: int, body: Any) -> None:
        self.status = status
        self.body = body
        message = body.get("message", body) if isinstance(body, dict) else body
        super().__init__(f"{method} {path}: HTTP {status}: {message}")

    @property
    def reason(self) -> str:
        """The machine-readable reason, such as ``NotFound``; empty when there is none."""
        return str(self.body.get("reason", "")) if isinstance(self.body, dict) else ""


class NotFound(ApiError, LookupError):
    """The object does not exist."""
