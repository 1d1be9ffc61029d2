"""Declarative validation of claims, which Kubernetes 1.37 generates from ``+k8s:`` markers.

The API server runs it in addition to its hand-written validation. The two differ in these rules:

* If both ``exactly`` and ``firstAvailable`` are set, both are checked. The same holds for
  ``matchAttribute`` and ``distinctAttribute``.
* Attribute domains must be in lower case.
* Most rules for ``derivedAttributes`` exist only here.

On update, unchanged fields are not checked. Requests are compared with the stored request of the
same name.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import partial
from typing import Any, Final

from dra_core.schema.servers import Server
from dra_core.validation import configurations, names, requests, version_138
from dra_core.validation.problems import (
    Path,
    Problems,
    check_items,
    check_unique,
    not_supported,
    required,
    too_many,
)

DERIVED_MAX: Final = 32

Item = Mapping[str, Any]


def device_problems(devices: Item, old: Item | None, path: Path, server: Server) -> Problems:
    at = path.child("requests")
    items, before = devices["requests"], old["requests"] if old else None
    if items != before and len(items) <= requests.REQUESTS_MAX:
        for number, request in enumerate(items):
            stored = _named(before, request["name"])
            if request != stored:
                yield from _request(request, at.index(number), stored, server)
    constraints = devices.get("constraints", ())
    if not old or constraints != old.get("constraints", ()):
        at = path.child("constraints")
        check = partial(_constraint, server=server)
        yield from check_items(constraints, at, check, requests.CONSTRAINTS_MAX)


def _named(items: Iterable[Item] | None, name: str) -> Item | None:
    return next((item for item in items or () if item["name"] == name), None)


def _request(request: Item, path: Path, old: Item | None, server: Server) -> Problems:
    if "exactly" in request:
        stored = (old or {}).get("exactly")
        if request["exactly"] != stored:
            yield from _exact(request["exactly"], path.child("exactly"), stored, server)
    subs, before = request.get("firstAvailable", ()), (old or {}).get("firstAvailable", ())
    if old and subs == before:
        return
    at = path.child("firstAvailable")
    if len(subs) > requests.FIRST_AVAILABLE_MAX:
        yield too_many(at, len(subs), requests.FIRST_AVAILABLE_MAX)
        return
    yield from check_unique([sub["name"] for sub in subs], at)
    for number, sub in enumerate(subs):
        stored = _named(before, sub["name"])
        if sub != stored:
            yield from _subrequest(sub, at.index(number), stored, server)


def _subrequest(sub: Item, path: Path, old: Item | None, server: Server) -> Problems:
    if not old or sub["deviceClassName"] != old["deviceClassName"]:
        yield from names.class_name(sub["deviceClassName"], path.child("deviceClassName"))
    yield from _exact(sub, path, old, server)


def _exact(exact: Item, path: Path, old: Item | None, server: Server) -> Problems:
    selectors = exact.get("selectors", ())
    if _changed("selectors", exact, old) and len(selectors) > configurations.SELECTORS_MAX:
        yield too_many(path.child("selectors"), len(selectors), configurations.SELECTORS_MAX)
    mode = exact["allocationMode"]
    if _changed("allocationMode", exact, old) and mode not in requests.MODES:
        yield not_supported(path.child("allocationMode"), mode, requests.MODES)
    if _changed("tolerations", exact, old):
        yield from check_items(exact.get("tolerations", ()), path.child("tolerations"), _toleration)
    if _changed("derivedAttributes", exact, old):
        at = path.child("derivedAttributes")
        check = partial(_derived, server=server)
        yield from check_items(exact.get("derivedAttributes", ()), at, check, DERIVED_MAX)


def _changed(name: str, new: Item, old: Item | None) -> bool:
    return not old or new.get(name) != old.get(name)


def _toleration(item: Item, path: Path) -> Problems:
    value = str(path.child("value"))
    yield from (p for p in requests.toleration(item, path) if p.field != value)


def _derived(item: Item, path: Path, server: Server) -> Problems:
    if item["name"]:
        yield from version_138.declared_attribute_name(item["name"], path.child("name"), server)
    else:
        yield required(path.child("name"), "must be an attribute name: <domain>/<name>")
    if not item["expression"]:
        yield required(path.child("expression"), "must be a CEL expression")


def _constraint(constraint: Item, path: Path, server: Server) -> Problems:
    for name in ("matchAttribute", "distinctAttribute"):
        if name in constraint:
            at = path.child(name)
            yield from version_138.declared_attribute_name(constraint[name], at, server)
