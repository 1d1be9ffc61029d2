"""Rules for ``spec.devices`` of claims and templates: requests, constraints, configuration."""

from __future__ import annotations

import itertools
from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from typing import Any, Final

from dra_core import formats
from dra_core.schema.servers import Server
from dra_core.validation import (
    configurations,
    device_parts,
    expressions,
    names,
    version_134,
    version_138,
)
from dra_core.validation.expressions import DerivedCost
from dra_core.validation.problems import (
    Path,
    Problems,
    check_items,
    check_unique,
    invalid,
    not_supported,
    required,
)

REQUESTS_MAX: Final = 32
FIRST_AVAILABLE_MAX: Final = 8
CONSTRAINTS_MAX: Final = 32
CONFIG_MAX: Final = 32
MODES: Final = ["All", "ExactCount"]
OPERATORS: Final = ["Equal", "Exists"]

Item = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class References:
    #: The subrequests of each request.
    requests: Mapping[str, frozenset[str]]
    #: The attributes that constraints use for each request; "" stands for all requests.
    attributes: Mapping[str, AbstractSet[str]]

    def knows(self, name: str) -> bool:
        request, slash, sub = name.partition("/")
        return request in self.requests and (not slash or sub in self.requests[request])

    def constrained(self, attribute: str, request: str) -> bool:
        targets = ("", request, request.partition("/")[0])
        return any(attribute in self.attributes.get(target, ()) for target in targets)


def references(devices: Item) -> References:
    requests = {
        request["name"]: frozenset(sub["name"] for sub in request.get("firstAvailable", ()))
        for request in devices["requests"]
    }
    attributes: dict[str, set[str]] = {}
    for constraint in devices.get("constraints", ()):
        name = constraint.get("matchAttribute", constraint.get("distinctAttribute"))
        if name is not None:
            for target in constraint.get("requests", ()) or ("",):
                attributes.setdefault(target, set()).add(name)
    return References(requests, attributes)


@dataclass(frozen=True, slots=True)
class _Context:
    known: References
    server: Server
    cost: DerivedCost
    stored: bool


def device_problems(devices: Item, path: Path, server: Server, *, stored: bool = False) -> Problems:
    """``stored`` requests may have been accepted before Kubernetes 1.38 validated capacities."""
    known = references(devices)
    context = _Context(known, server, DerivedCost(), stored)
    requests = devices["requests"]
    at = path.child("requests")
    yield from check_items(requests, at, lambda r, p: _request(r, p, context), REQUESTS_MAX)
    yield from context.cost.problems(path)
    yield from check_unique([r["name"] for r in requests], at, REQUESTS_MAX)
    yield from check_items(
        devices.get("constraints", ()),
        path.child("constraints"),
        lambda c, p: _constraint(c, p, known, server),
        CONSTRAINTS_MAX,
    )
    yield from check_items(
        devices.get("config", ()),
        path.child("config"),
        lambda c, p: configuration(c, p, known),
        CONFIG_MAX,
    )


def configuration(config: Item, path: Path, known: References) -> Problems:
    yield from request_references(config.get("requests", ()), path.child("requests"), known)
    yield from configurations.opaque(config, path)


def request_references(targets: Sequence[str], path: Path, known: References) -> Problems:
    yield from check_items(
        targets, path, lambda name, p: request_reference(name, p, known), REQUESTS_MAX
    )
    yield from check_unique(targets, path, REQUESTS_MAX)


def request_reference(name: str, path: Path, known: References) -> Problems:
    well_formed = all(formats.is_dns_label(part) for part in name.split("/"))
    if name.count("/") > 1 or not well_formed or not known.knows(name):
        requests = ", ".join(itertools.islice(known.requests, 8)) or "none"
        yield invalid(path, name, f"is not one of the claim's requests: {requests}")


def _request(request: Item, path: Path, context: _Context) -> Problems:
    yield from names.dns_label(request["name"], path.child("name"))
    subs = request.get("firstAvailable", [])
    if "exactly" in request and subs:
        yield invalid(path, request["name"], "has both exactly and firstAvailable: remove one")
    elif "exactly" in request:
        at = path.child("exactly")
        yield from _exact(request["exactly"], at, context, request["name"])
    elif subs:
        at = path.child("firstAvailable")

        def check(sub: Item, p: Path) -> Problems:
            yield from names.dns_label(sub["name"], p.child("name"))
            yield from _exact(sub, p, context, f"{request['name']}/{sub['name']}")

        yield from check_items(subs, at, check, FIRST_AVAILABLE_MAX)
        yield from check_unique([s["name"] for s in subs], at, FIRST_AVAILABLE_MAX)
    else:
        yield required(path, "needs exactly or firstAvailable")


def _exact(exact: Item, path: Path, context: _Context, name: str) -> Problems:
    yield from names.class_name(exact["deviceClassName"], path.child("deviceClassName"))
    selectors = exact.get("selectors", ())
    yield from configurations.selectors(selectors, path.child("selectors"), context.server)
    yield from _derived(exact, path.child("derivedAttributes"), context, name)
    yield from _count(path, exact["allocationMode"], exact.get("count", 0))
    tolerations, at = exact.get("tolerations", ()), path.child("tolerations")
    yield from check_items(tolerations, at, toleration)
    if version_134.applies(context.server):
        yield from check_items(tolerations, at, version_134.effect)
    if version_138.applies(context.server) and not context.stored:
        yield from version_138.requested(exact, path)


def _count(path: Path, mode: str, count: int) -> Problems:
    if mode == "All" and count != 0:
        yield invalid(path.child("count"), count, "cannot be set with allocationMode All")
    if mode == "ExactCount" and count <= 0:
        yield invalid(path.child("count"), count, "must be 1 or more")
    if mode not in MODES:
        yield not_supported(path.child("allocationMode"), mode, MODES)


def toleration(item: Item, path: Path) -> Problems:
    """Validates a toleration. Accepts an empty key with any operator, as the API server does."""
    if item.get("key"):
        yield from names.label_key(item["key"], path.child("key"))
    operator, value = item["operator"], item.get("value", "")
    if operator not in OPERATORS:
        yield not_supported(path.child("operator"), operator, OPERATORS)
    elif operator == "Equal":
        yield from names.label_value(value, path.child("value"))
    elif value:
        yield invalid(path.child("value"), value, "cannot be set with operator Exists")
    if item.get("effect") and item["effect"] not in device_parts.EFFECTS:
        yield not_supported(path.child("effect"), item["effect"], device_parts.EFFECTS)


def _derived(exact: Item, path: Path, context: _Context, request: str) -> Problems:
    items = exact.get("derivedAttributes", ())
    for number, item in enumerate(items):
        at = path.index(number)
        if item["name"] and not context.known.constrained(item["name"], request):
            rule = "is not used by any matchAttribute or distinctAttribute for this request"
            yield invalid(at.child("name"), item["name"], rule)
        if text := item["expression"]:
            where = at.child("expression")
            yield from expressions.derived(text, where, context.server, context.cost)
    yield from check_unique([item["name"] for item in items], path)


def _constraint(constraint: Item, path: Path, known: References, server: Server) -> Problems:
    yield from request_references(constraint.get("requests", ()), path.child("requests"), known)
    for name in ("matchAttribute", "distinctAttribute"):
        if name in constraint:
            yield from names.fully_qualified_name(constraint[name], path.child(name))
            if version_138.applies(server):
                yield from version_138.one_slash([constraint[name]], path.child(name))
            return
    choice = "needs matchAttribute or distinctAttribute"
    if server.has("DRAConsumableCapacity"):
        yield required(path, choice)
    else:
        yield required(path.child("matchAttribute"), "must name an attribute: <domain>/<name>")
