"""Every error dragoman raises on purpose.

::

    DraError
    ├── InvalidValue            input that can never work; the message says how to fix it
    │   ├── InvalidName         a name breaks the syntax of its kind
    │   ├── InvalidQuantity     not a resource.Quantity
    │   ├── InvalidVersion      not a semantic version
    │   └── InvalidObject       an API object lacks what the API server guarantees
    │       ├── InvalidClaimParameters  the driver rejects parameters that are in the claim itself
    │       └── InvalidField    the same, and it is known in which field
    ├── ClaimError              a claim cannot be prepared or unprepared
    │   ├── ClaimGone           the claim does not exist, or has another UID
    │   ├── ClaimNotAllocated   the claim has no allocation yet                   retryable
    │   ├── DeviceInUse         another claim has the device on this node        retryable
    │   └── UnknownDevice       the allocation names a device that the driver does not have
    ├── PreparationFailed       the driver failed to prepare a device             retryable
    ├── StorageError            a file could not be written, read or removed      retryable
    ├── ThreadLimitReached      no thread can be started now                      retryable
    └── ApiError                the API server refused the request or did not answer
        ├── ApiUnavailable      no answer, 429 or 5xx                             retryable
        │   ├── ApiUnreachable  no connection, so nothing was done                retryable
        │   └── ApiBusy         429, so nothing was done                          retryable
        ├── ApiUnauthorized     401: invalid or expired credentials               retryable
        ├── ApiForbidden        403: missing RBAC permission
        ├── ApiNotFound         404
        ├── ApiConflict         409: the object was changed or exists already     retryable
        ├── ApiExpired          410: the resourceVersion is too old, list again   retryable
        └── ApiInvalid          400 or 422: the object did not pass validation

``retryable`` says whether the same call may succeed later with the same input.
"""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterable
from typing import ClassVar, Final

#: Control characters, except tab and line feed.
_CONTROL: Final = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]+")


def shorten(value: object, limit: int = 80) -> str:
    """Quotes a value for a message. Maps, lists and None appear as in a manifest."""
    text = repr(value)
    if value is None or isinstance(value, dict | list):
        with contextlib.suppress(TypeError, ValueError):  # a program can pass any object
            text = json.dumps(value)
    return text if len(text) <= limit else f"{text[: limit - 3]}..."


def printable(value: object, limit: int = 1024) -> str:
    """Returns a vendor's value as at most ``limit`` bytes of UTF-8 without control characters.

    Tabs and line feeds stay. None is "". Never raises, whatever ``value`` is.
    """
    if isinstance(value, bytes | bytearray):
        value = value.decode(errors="backslashreplace")
    try:
        text = "" if value is None else str(value)
    except Exception:  # noqa: BLE001 - a vendor's __str__
        text = f"<{type(value).__name__}>"
    text = _CONTROL.sub(" ", text.rstrip("\0")[:limit])
    return text.encode(errors="backslashreplace")[:limit].decode(errors="ignore")


def counted(count: int, noun: str) -> str:
    """Returns for example ``1 device`` or ``2 devices``."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def listed(names: Iterable[str], most: int = 3) -> str:
    """Joins names into a shortened list such as ``a, b, c and 5 more``."""
    found = list(names)
    more = f" and {len(found) - most} more" if len(found) > most else ""
    return ", ".join(found[:most]) + more


class DraError(Exception):
    """The base class of all errors that dragoman raises deliberately."""

    retryable: ClassVar[bool] = False


class InvalidValue(DraError):
    """A setting or input is invalid. During startup, it makes the program exit with status 2."""


class InvalidName(InvalidValue):
    pass


class InvalidQuantity(InvalidValue):
    """A string is not a quantity such as ``80Gi``, or an amount has too many digits."""


class InvalidVersion(InvalidValue):
    pass


class InvalidObject(InvalidValue):
    """An object, or a part of it such as the parameters of a claim, is not valid."""


class InvalidClaimParameters(InvalidObject):
    """The author of a claim wrote invalid parameters. Those of a DeviceClass do not raise this."""


class InvalidField(InvalidObject):
    """``field`` is a path such as ``spec.when``, and ``detail`` says what is wrong with it."""

    def __init__(self, field: str, detail: str, separator: str = " ") -> None:
        super().__init__(f"{field}{separator}{detail}")
        self.field, self.detail = field, detail


class ClaimError(DraError):
    pass


class ClaimGone(ClaimError):
    """A claim was deleted, or was replaced by another claim with the same name."""


class ClaimNotAllocated(ClaimError):
    retryable = True


class DeviceInUse(ClaimError):
    retryable = True


class UnknownDevice(ClaimError):
    """A claim was allocated a device that the driver does not know."""


class PreparationFailed(DraError):
    """A device cannot be prepared or unprepared at the moment. The kubelet retries the call."""

    retryable = True


class DeviceAbsent(PreparationFailed):
    """A device is temporarily missing, so a claim's existing edits may refer to other hardware.

    No container of the claim can start until ``prepare`` succeeds again. Containers that are
    already running are not affected.
    """


class StorageError(DraError):
    """A file or directory cannot be read or written."""

    retryable = True


class ThreadLimitReached(DraError):
    retryable = True


class ApiError(DraError):
    """The API server rejected a request, or did not respond."""

    #: The HTTP status of the response, if there was a response.
    status = 0
    #: The path of the request, if there was a response.
    path = ""
    #: The server's own message, without the request and the status.
    detail = ""


#: Seconds. One absurd ``Retry-After`` of a proxy must not stop a program for a day.
RETRY_AFTER_MAX = 120.0


class ApiUnavailable(ApiError):
    """The API server did not answer, or answered 429 or 5xx. The request may succeed later.

    ``retry_after`` is how many seconds the API server asks clients to wait, or 0.
    """

    retryable = True

    def __init__(self, message: str, retry_after: float = 0.0) -> None:
        super().__init__(message)
        self.retry_after = min(retry_after, RETRY_AFTER_MAX)


class ApiUnreachable(ApiUnavailable):
    pass


class ApiBusy(ApiUnavailable):
    pass


class ApiUnauthorized(ApiError):
    retryable = True


class ApiForbidden(ApiError):
    pass


class ApiNotFound(ApiError):
    pass


class ApiConflict(ApiError):
    retryable = True


class ApiExpired(ApiError):
    retryable = True


class ApiInvalid(ApiError):
    """The API server rejects an object as invalid.

    ``causes`` has a field path and a message for each invalid field.
    """

    def __init__(self, message: str, causes: tuple[tuple[str, str], ...] = ()) -> None:
        super().__init__(message)
        self.causes = causes
