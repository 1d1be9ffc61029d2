"""Random pairs of a device and a claim, with what decides whether they fit.

Every pair is a cluster with one device that is free or shared, as objects of the API. Other devices
are in use: they only consume shared counters. ``FEATURES`` change a pair each; ``Pair.features``
names those that did.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

JSON = dict[str, Any]

DRIVER: Final = "gpu.example.com"
NODE: Final = "node-1"
#: Gates that change what the allocator does, by their names in ``structured.Features``.
GATES: Final = {
    "DRADeviceCompatibilityGroups": "CompatibilityGroups",
    "DRADerivedAttributes": "DerivedAttributes",
    "DRADeviceBindingConditions": "DeviceBindingAndStatus",
    "DRAFractionalCapacityRange": "FractionalCapacityRange",
    "DRAOptionalNodeOperations": "OptionalNodeOperations",
    "DRAPartitionableDevices": "PartitionableDevices",
}
#: Other features of the allocator, which are on.
ALWAYS: Final = (
    "AdminAccess",
    "ConsumableCapacity",
    "DeviceTaints",
    "ListTypeAttributes",
    "PrioritizedList",
)
ATTRIBUTES: Final = f'device.attributes["{DRIVER}"]'
CAPACITY: Final = f'device.capacity["{DRIVER}"]'
#: Selectors that are true, false, or fail, which depends on the attributes.
SELECTORS: Final[Sequence[str]] = (
    f'device.driver == "{DRIVER}"',
    f'{ATTRIBUTES}.model == "a"',
    f'{ATTRIBUTES}.model in ["a", "b"]',
    f"{ATTRIBUTES}.rank > 1",
    f"{ATTRIBUTES}.?rank.orValue(0) < 4",
    f'{ATTRIBUTES}.version.isGreaterThan(semver("1.5.0"))',
    f'{CAPACITY}.memory.compareTo(quantity("4Gi")) >= 0',
    "device.allowMultipleAllocations",
    f'{ATTRIBUTES}.modle == "a"',
    'device.driver == "other.example.com"',
)
DERIVED: Final = (
    f"{ATTRIBUTES}.rank / 2",
    f"{ATTRIBUTES}.model",
    'device.driver + "/x"',
    f"{ATTRIBUTES}.gone",
)
TAINT_KEYS: Final = ("bad", "busy")
AMOUNTS: Final = ("0", "500m", "1", "1200m", "2", "3", "4", "5", "8", "9")


@dataclass(slots=True)
class Pair:
    rng: random.Random
    device: JSON = field(default_factory=lambda: {"name": "device"})
    spec: JSON = field(default_factory=lambda: {"driver": DRIVER, "nodeName": NODE})
    request: JSON = field(default_factory=lambda: {"allocationMode": "ExactCount", "count": 1})
    constraints: list[JSON] = field(default_factory=list)
    selectors: list[JSON] = field(default_factory=list)
    #: Devices in use, and counters that all devices of the pool share.
    others: list[JSON] = field(default_factory=list)
    counters: list[JSON] = field(default_factory=list)
    #: ``results`` in the allocations of other claims.
    in_use: list[JSON] = field(default_factory=list)
    older: bool = False
    missing: int = 0
    alternatives: list[JSON] = field(default_factory=list)
    twice: bool = False
    features: set[str] = field(default_factory=set)
    off: set[str] = field(default_factory=set)
    node_features: list[str] = field(default_factory=list)

    def use(self, device: str, **more: Any) -> None:
        result = {"request": "r", "driver": DRIVER, "pool": "pool", "device": device}
        self.in_use.append(result | more)

    def cluster(self) -> JSON:
        """The question for the oracle."""
        count = 1 + bool(self.counters) + self.missing
        pool: JSON = {"name": "pool", "generation": 2, "resourceSliceCount": count}
        slices = [_slice("slice-1", self.spec | {"pool": pool}, [self.device, *self.others])]
        if self.counters:
            where = _place_of(self.spec) or {"allNodes": True}
            spec: JSON = {"driver": DRIVER, "pool": pool, "sharedCounters": self.counters}
            slices.append(_slice("slice-2", spec | where, []))
        if self.older:
            newest = {"name": "newer", **_place_of(self.device)}
            newer = self.spec | {"pool": pool | {"generation": 3, "resourceSliceCount": 1}}
            slices.append(_slice("slice-3", newer, [newest]))
            self.use("newer")
        wanted = {"requests": self._requests(), "constraints": self.constraints}
        return {
            "node": {
                "metadata": {"name": NODE, "labels": {"zone": "a", "size": "4"}},
                "status": {"declaredFeatures": self.node_features},
            },
            "slices": slices,
            "classes": [{"metadata": {"name": "gpu"}, "spec": {"selectors": self.selectors}}],
            "claims": [_claim("wanted", wanted)],
            "allocated": [
                _claim(f"other-{number}", {}) | {"status": {"allocation": {"devices": results}}}
                for number, results in enumerate({"results": [item]} for item in self.in_use)
            ],
            "features": {name: gate not in self.off for gate, name in GATES.items()}
            | dict.fromkeys(ALWAYS, True),
        }

    def _requests(self) -> list[JSON]:
        whole = {"deviceClassName": "gpu", **self.request}
        if not self.alternatives:
            first: JSON = {"name": "r", "exactly": whole}
        else:
            listed = [*self.alternatives, {k: v for k, v in whole.items() if k != "adminAccess"}]
            named = [{"name": f"s{i}", **item} for i, item in enumerate(listed)]
            first = {"name": "r", "firstAvailable": named}
        return [first, {"name": "again", "exactly": whole}] if self.twice else [first]


def _place_of(spec: JSON) -> JSON:
    """Where the devices of a slice, or a device with a place of its own, can be used."""
    return {k: v for k, v in spec.items() if k in ("nodeName", "nodeSelector", "allNodes")}


def _slice(name: str, spec: JSON, devices: list[JSON]) -> JSON:
    return {"metadata": {"name": name}, "spec": spec | {"devices": devices}}


def _claim(name: str, devices: JSON) -> JSON:
    metadata = {"name": name, "namespace": "default", "uid": name}
    return {"metadata": metadata, "spec": {"devices": devices}}


def _a_selector(rng: random.Random) -> JSON:
    return {"cel": {"expression": rng.choice(SELECTORS)}}


def _class_selector(pair: Pair) -> None:
    pair.selectors.append(_a_selector(pair.rng))


def _request_selector(pair: Pair) -> None:
    pair.request.setdefault("selectors", []).append(_a_selector(pair.rng))


def _in_use(pair: Pair) -> None:
    admin = {"adminAccess": True} if pair.rng.random() < 0.6 else {}
    pair.use("device", **admin)


def _admin_access(pair: Pair) -> None:
    pair.request["adminAccess"] = True
    if pair.rng.random() < 0.5:
        pair.use("device")


def _capacity(pair: Pair) -> None:
    """Amounts without a policy, of a device that is not shared or without shares."""
    rng = pair.rng
    pair.device.setdefault("capacity", {})["units"] = {"value": rng.choice(("4", "8"))}
    if rng.random() < 0.9:
        name = "units" if rng.random() < 0.9 else "unit"
        _ask(pair, name, rng.choice(AMOUNTS))


def _ask(pair: Pair, name: str, amount: str) -> None:
    pair.request.setdefault("capacity", {"requests": {}})["requests"][name] = amount


def _policy(pair: Pair) -> None:
    """A shared device with a policy, and shares of it in use."""
    rng = pair.rng
    policy: JSON = {"default": "2"}
    match rng.randrange(4):
        case 0:
            policy["validValues"] = ["1", "2", "4"]
        case 1:
            policy["validRange"] = {"min": "1", "max": rng.choice(("4", "8"))}
        case 2:
            policy["validRange"] = {"min": "1", "max": "7", "step": rng.choice("1236")}
            if rng.random() < 0.5:  # as by default; steps are then computed in whole numbers
                pair.off.add("DRAFractionalCapacityRange")
        case 3:
            step = rng.choice(("500m", "1"))
            policy = {
                "default": "500m",
                "validRange": {"min": "500m", "max": "4500m", "step": step},
            }
    capacity = {"value": rng.choice(("4", "6", "8")), "requestPolicy": policy}
    pair.device.setdefault("capacity", {})["shares"] = capacity
    _share(pair, {"shares": rng.choice(("1", "2500m", "4"))})
    if rng.random() < 0.8:
        _ask(pair, "shares", rng.choice(AMOUNTS))


def _share(pair: Pair, amounts: JSON) -> None:
    pair.device["allowMultipleAllocations"] = True
    if pair.rng.random() < 0.8:
        pair.device["capacity"].pop("memory", None)  # without a policy one share takes all of it
    if pair.rng.random() < 0.5:
        pair.use("device", shareID=f"share-{len(pair.in_use)}", consumedCapacity=amounts)


def _counters(pair: Pair, groups: Callable[[], JSON] = dict) -> None:
    rng = pair.rng
    if not pair.counters:
        counters = {"slots": {"value": "4"}, "memory": {"value": "8Gi"}}
        pair.counters.append({"name": "card", "counters": counters})
    total = pair.device.setdefault("consumesCounters", [])
    if not total:
        total.append(_consumes(rng) | groups())
    else:
        total[0] |= groups()
    for _ in range(rng.randrange(3)):
        name = f"other-{len(pair.others)}"
        pair.others.append({"name": name, "consumesCounters": [_consumes(rng) | groups()]})
        pair.use(name)


def _consumes(rng: random.Random) -> JSON:
    counters = {"slots": {"value": rng.choice("0122")}}
    if rng.random() < 0.5:
        counters["memory"] = {"value": rng.choice(("1Gi", "2Gi", "4Gi"))}
    return {"counterSet": "card", "counters": counters}


def _compatibility(pair: Pair) -> None:
    def groups() -> JSON:
        found = pair.rng.choice(([], ["x"], ["x"], ["x", "y"], ["x", "y"], ["y", "z"]))
        return {"compatibilityGroups": found} if found else {}

    _counters(pair, groups)


def _taints(pair: Pair) -> None:
    rng = pair.rng
    for key in TAINT_KEYS[: rng.choice((1, 1, 2))]:
        effect = rng.choice(("NoSchedule", "NoExecute", "None"))
        taint = {"key": key, "value": rng.choice(("", "x")), "effect": effect}
        pair.device.setdefault("taints", []).append(taint)
    for _ in range(rng.choice((0, 1, 1, 2))):
        toleration = {"operator": rng.choice(("Exists", "Exists", "Equal"))}
        if toleration["operator"] == "Equal" or rng.random() < 0.6:
            toleration["key"] = rng.choice(TAINT_KEYS)
        if toleration["operator"] == "Equal":
            toleration["value"] = rng.choice(("", "x"))
        if rng.random() < 0.3:
            toleration["effect"] = rng.choice(("NoSchedule", "NoExecute"))
        pair.request.setdefault("tolerations", []).append(toleration)


def _all(pair: Pair) -> None:
    pair.request["allocationMode"] = "All"
    pair.request.pop("count", None)


def _alternatives(pair: Pair) -> None:
    rng = pair.rng
    for _ in range(rng.choice((1, 2))):
        other: JSON = {"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 1}
        if rng.random() < 0.3:
            other["count"] = 2
        if rng.random() < 0.8:
            other["selectors"] = [_a_selector(rng)]
        pair.alternatives.append(other)


def _node_selector(rng: random.Random) -> JSON:
    requirements: list[JSON] = [
        {"key": "zone", "operator": "In", "values": ["a", "b"]},
        {"key": "zone", "operator": "NotIn", "values": ["a"]},
        {"key": "zone", "operator": "Exists"},
        {"key": "zone", "operator": "DoesNotExist"},
        {"key": "size", "operator": "Gt", "values": [rng.choice("35")]},
        {"key": "missing", "operator": "Lt", "values": ["9"]},
        {"key": "missing", "operator": "NotIn", "values": ["9"]},
    ]
    return {"nodeSelectorTerms": [{"matchExpressions": [rng.choice(requirements)]}]}


def _place(pair: Pair) -> None:
    """Where the device can be used."""
    rng = pair.rng
    places: list[JSON] = [
        {"nodeName": rng.choice((NODE, "node-2"))},
        {"allNodes": True},
        {"nodeSelector": _node_selector(rng)},
        {"nodeSelector": _node_selector(rng)},
    ]
    where = rng.choice(places)
    del pair.spec["nodeName"]
    if rng.random() < 0.4:
        pair.spec["perDeviceNodeSelection"] = True
        pair.device |= where
        for other in pair.others:
            other["allNodes"] = True
    else:
        pair.spec |= where


def _pool(pair: Pair) -> None:
    """A pool that is incomplete, invalid, or outdated."""
    match pair.rng.randrange(5):
        case 0:
            pair.missing = pair.rng.choice((1, -1)) if pair.counters else 1
        case 1:
            pair.older = True
        case 2:
            pair.others.append({"name": "device"})
        case _:
            consumed = {"counterSet": "none", "counters": {"x": {"value": "0"}}}
            if pair.rng.random() < 0.3:
                pair.others.append({"name": "wrong", "consumesCounters": [consumed]})
                pair.use("wrong")


def _constraint(pair: Pair, name: str = "") -> None:
    rng = pair.rng
    name = name or rng.choice((f"{DRIVER}/model", f"{DRIVER}/rank", "other.example.com/list"))
    kind = rng.choice(("matchAttribute", "distinctAttribute"))
    pair.constraints.append({kind: name, **rng.choice(({}, {"requests": ["r"]}))})


def _derived(pair: Pair) -> None:
    name = f"{DRIVER}/group"
    expression = pair.rng.choice(DERIVED)
    pair.request["derivedAttributes"] = [{"name": name, "expression": expression}]
    if pair.rng.random() < 0.8:
        _constraint(pair, name)


def _binding(pair: Pair) -> None:
    pair.device |= {"bindingConditions": ["ready"], "bindingFailureConditions": ["failed"]}


def _node_operations(pair: Pair) -> None:
    pair.spec["skipNodeOperations"] = ["PrepareResources"]
    if pair.rng.random() < 0.6:
        pair.node_features.append("DRAOptionalNodeOperations")


def _twice(pair: Pair) -> None:
    """Two requests with the same wishes, which only a shared device or admin access satisfies."""
    pair.twice = True
    if pair.rng.random() < 0.7:
        _share(pair, {})


def _gate(pair: Pair) -> None:
    gate = pair.rng.choice(list(GATES))
    if gate != "DRAPartitionableDevices" or "pool" not in pair.features:
        pair.off.add(gate)  # without this gate the allocator does not check the counters of a pool


#: What can decide about a pair, with its share of the pairs. The order matters: later features
#: change what earlier ones made.
FEATURES: Final[dict[str, tuple[float, Callable[[Pair], None]]]] = {
    "class selector": (0.15, _class_selector),
    "request selector": (0.2, _request_selector),
    "in use": (0.08, _in_use),
    "admin access": (0.1, _admin_access),
    "capacity": (0.12, _capacity),
    "policy": (0.15, _policy),
    "shared": (0.08, lambda pair: _share(pair, {})),  # without a capacity: no limit
    "counters": (0.12, _counters),
    "compatibility groups": (0.1, _compatibility),
    "taints": (0.12, _taints),
    "all": (0.12, _all),
    "alternatives": (0.1, _alternatives),
    "place": (0.12, _place),
    "pool": (0.08, _pool),
    "constraint": (0.1, _constraint),
    "derived attribute": (0.08, _derived),
    "binding conditions": (0.08, _binding),
    "node operations": (0.08, _node_operations),
    "two requests": (0.08, _twice),
    "gate off": (0.12, _gate),
}


def pairs(seed: int, count: int) -> Iterator[Pair]:
    rng = random.Random(seed)
    for _ in range(count):
        pair = Pair(rng)
        _describe(pair)
        for name, (share, change) in FEATURES.items():
            if rng.random() < share:
                pair.features.add(name)
                change(pair)
        yield pair


def _describe(pair: Pair) -> None:
    rng = pair.rng
    attributes: JSON = {"model": {"string": rng.choice("aab")}, "version": {"version": "2.0.0"}}
    if rng.random() < 0.8:
        attributes["rank"] = {"int": rng.choice((0, 2, 4))}
    if rng.random() < 0.6:
        attributes["other.example.com/list"] = {"strings": ["x", "y"]}
    pair.device["attributes"] = attributes
    pair.device["capacity"] = {"memory": {"value": rng.choice(("2Gi", "8Gi"))}}
