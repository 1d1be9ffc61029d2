"""Adds the devices and pods of a claim to the log lines of its running operation."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import structlog

from dra_core.errors import listed
from dra_core.model.claims import AllocationResult, Claim

#: How many devices and pods a line names. A claim can have 32 and 256.
_DEVICES_MAX: Final = 8
_PODS_MAX: Final = 3


def pods_of(claim: Claim) -> str:
    consumers = claim.status.reserved_for if claim.status else ()
    return listed((item.name for item in consumers if item.resource == "pods"), _PODS_MAX)


def bind(results: Iterable[AllocationResult], pods: str) -> None:
    """Add the fields that are known to this thread's log lines, until :func:`unbind`."""
    names = dict.fromkeys(f"{result.pool}/{result.device}" for result in results)
    fields = {"devices": listed(names, _DEVICES_MAX), "pods": pods}
    structlog.contextvars.bind_contextvars(**{name: text for name, text in fields.items() if text})


def unbind() -> None:
    structlog.contextvars.unbind_contextvars("devices", "pods")
