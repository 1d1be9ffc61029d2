"""Rules that several kinds share: for selectors, opaque parameters and conditions."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from dra_core.schema.servers import Server
from dra_core.validation import expressions, names
from dra_core.validation.problems import (
    Path,
    Problems,
    check_count,
    check_items,
    check_unique,
    invalid,
    not_supported,
    required,
    too_long,
)

SELECTORS_MAX: Final = 32
#: Bytes of ``opaque.parameters`` and ``status.devices[].data``.
DOCUMENT_MAX: Final = 10 * 1024
CONDITIONS_MAX: Final = 8
#: The server treats this time as missing.
ZERO_TIME: Final = "0001-01-01T00:00:00Z"
_STATUSES: Final = ["False", "True", "Unknown"]
_REASON: Final = re.compile(r"[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?")
_REASON_MAX: Final = 1024
_MESSAGE_MAX: Final = 32 * 1024


def selectors(
    items: Sequence[Mapping[str, Any]], path: Path, server: Server, *, unchanged: bool = False
) -> Problems:

    def check(selector: Mapping[str, Any], at: Path) -> Problems:
        if "cel" not in selector:
            yield required(at.child("cel"), "must hold a CEL expression")
        else:
            text, where = selector["cel"]["expression"], at.child("cel", "expression")
            yield from expressions.selector(text, where, server, unchanged=unchanged)

    yield from check_items(items, path, check, SELECTORS_MAX)


def opaque(config: Mapping[str, Any], path: Path, *, trusted: bool = False) -> Problems:
    """Validates opaque parameters. If ``trusted`` is true, their size is not limited."""
    at = path.child("opaque")
    if "opaque" not in config:
        yield required(at, "must hold the parameters for a driver")
        return
    yield from names.driver_name(config["opaque"]["driver"], at.child("driver"))
    limit = None if trusted else DOCUMENT_MAX
    yield from document(config["opaque"]["parameters"], at.child("parameters"), limit)


def document(value: Any, path: Path, limit: int | None) -> Problems:
    """Checks that the value is an object of at most ``limit`` bytes when sent as compact JSON."""
    if value is None:
        yield required(path, "must be a JSON object, e.g. {}")
    elif limit is not None and _compact_size(value) > limit:
        yield too_long(path, limit)
    elif not isinstance(value, dict):
        yield invalid(path, value, "is not a JSON object: write e.g. {'key': 'value'}")


def conditions(items: Sequence[Mapping[str, Any]], path: Path, server: Server) -> Problems:
    yield from check_count(items, path, CONDITIONS_MAX)
    keys = [item["type"] for item in items]
    for problem in check_unique(keys, path):
        # The field path of a duplicate is that of its type in 1.36, and of the condition in 1.37.
        where = problem.field if server.minor >= 37 else f"{problem.field}.type"
        yield type(problem)(where, problem.type, problem.detail)
    for number, item in enumerate(items):
        yield from _condition(item, path.index(number), server)


def _condition(item: Mapping[str, Any], path: Path, server: Server) -> Problems:
    # 1.36 reports an empty type or status as invalid, 1.37 as missing.
    reports_missing = server.minor >= 37
    if reports_missing and not item["type"]:
        yield required(path.child("type"))
    else:
        yield from names.label_key(item["type"], path.child("type"))
    if reports_missing and not item["status"]:
        yield required(path.child("status"), f"must be one of: {', '.join(_STATUSES)}")
    elif item["status"] not in _STATUSES:
        yield not_supported(path.child("status"), item["status"], _STATUSES)
    if item.get("observedGeneration", 0) < 0:
        generation = item["observedGeneration"]
        yield invalid(path.child("observedGeneration"), generation, "must be 0 or more")
    if item["lastTransitionTime"] in (None, ZERO_TIME):
        yield required(path.child("lastTransitionTime"), "must be set to a time")
    yield from _reason(item["reason"], path.child("reason"))
    if names.size(item["message"]) > _MESSAGE_MAX:
        yield too_long(path.child("message"), _MESSAGE_MAX)


def _reason(reason: str, path: Path) -> Problems:
    if not reason:
        yield required(path, "must be one word, e.g. Ready")
        return
    if not _REASON.fullmatch(reason):
        rule = "is not a valid reason: use a letter, then letters, digits, '_', ',' and ':'"
        yield invalid(path, reason, rule)
    if names.size(reason) > _REASON_MAX:
        yield too_long(path, _REASON_MAX)


def _compact_size(value: Any) -> int:
    return names.size(json.dumps(value, separators=(",", ":"), ensure_ascii=False))
