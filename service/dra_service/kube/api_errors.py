"""Converts error responses of an API server to the exceptions of :mod:`dra_core.errors`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from dra_core.errors import (
    ApiBusy,
    ApiConflict,
    ApiError,
    ApiExpired,
    ApiForbidden,
    ApiInvalid,
    ApiNotFound,
    ApiUnauthorized,
    ApiUnavailable,
)

#: Messages are cut to this many characters. One about 64 invalid devices can be long.
_MESSAGE: Final = 4096
_BY_STATUS: Final[Mapping[int, type[ApiError]]] = {
    400: ApiInvalid,
    401: ApiUnauthorized,
    403: ApiForbidden,
    404: ApiNotFound,
    409: ApiConflict,
    410: ApiExpired,
    422: ApiInvalid,
    429: ApiBusy,
}


def error_kind(status: int, other: type[ApiError] = ApiError) -> type[ApiError]:
    return _BY_STATUS.get(status, ApiUnavailable if status >= 500 else other)


def api_error(
    what: str, status: int, answer: Mapping[str, Any], reason: str | None, retry_after: str = ""
) -> ApiError:
    """Returns the exception for an error response.

    ``what`` is the method and path of the request. ``answer`` is the ``Status`` object in the
    response, or empty if there is none.
    """
    kind = error_kind(status)
    text = str(answer.get("message") or reason or "no reason given")
    if kind is ApiBusy:  # only the causes name the PodDisruptionBudget that forbids an eviction
        text = " ".join([text, *(cause for _, cause in _causes(answer))])
    message = f"{what}: {status}: {text[:_MESSAGE]}"
    if kind is ApiInvalid:
        error: ApiError = ApiInvalid(message, _causes(answer))
    elif issubclass(kind, ApiUnavailable):
        error = kind(message, _seconds(retry_after))
    else:
        error = kind(message)
    error.status, error.path = status, what.rpartition(" ")[2]
    error.detail = text[:_MESSAGE]
    return error


def _causes(answer: Mapping[str, Any]) -> tuple[tuple[str, str], ...]:
    details = answer.get("details")
    causes = details.get("causes") if isinstance(details, dict) else None
    return tuple(
        (str(cause.get("field", "")), str(cause.get("message", "")))
        for cause in causes or []
        if isinstance(cause, dict)
    )


def _seconds(text: str) -> float:
    return float(text) if text.isdecimal() else 0.0


def is_namespace_terminating(error: ApiError) -> bool:
    """Returns whether an object was not created because its namespace is being deleted."""
    return isinstance(error, ApiForbidden) and "because it is being terminated" in str(error)
