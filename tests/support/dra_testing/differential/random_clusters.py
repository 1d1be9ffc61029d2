"""Random clusters of several nodes with a pending pod, and their questions for the oracle."""

from __future__ import annotations

import random
from collections.abc import Iterator, Mapping
from typing import Any, Final

from dra_testing.objects.builders import allocated, resource

JSON = dict[str, Any]

GPU, NIC = "gpu.example.com", "nic.example.com"
#: Feature gates by their names in ``structured.Features``.
FEATURES: Final = {
    "AdminAccess": "DRAAdminAccess",
    "CompatibilityGroups": "DRADeviceCompatibilityGroups",
    "ConsumableCapacity": "DRAConsumableCapacity",
    "DerivedAttributes": "DRADerivedAttributes",
    "DeviceBindingAndStatus": "DRADeviceBindingConditions",
    "DeviceTaints": "DRADeviceTaints",
    "FractionalCapacityRange": "DRAFractionalCapacityRange",
    "ListTypeAttributes": "DRAListTypeAttributes",
    "OptionalNodeOperations": "DRAOptionalNodeOperations",
    "PartitionableDevices": "DRAPartitionableDevices",
    "PrioritizedList": "DRAPrioritizedList",
}
_STABLE: Final = (
    "DRAAdminAccess",
    "DRAPrioritizedList",
    "DRAPartitionableDevices",
    "DRADeviceTaints",
)
_ALPHA: Final = ("Compatibility", "Derived", "ListType", "Operations")
_SOCKET: Final = "example.com/socket"


def question(objects: list[JSON], node: str, claims: list[str], gates: Mapping[str, bool]) -> JSON:
    """What ``dra simulate --batch`` is asked, in the form of the oracle."""

    def of(kind: str) -> dict[str, JSON]:
        return {item["metadata"]["name"]: item for item in objects if item["kind"] == kind}

    cluster = {
        "node": of("Node")[node],
        "slices": list(of("ResourceSlice").values()),
        "classes": list(of("DeviceClass").values()),
        "claims": [of("ResourceClaim")[name] for name in claims],
        "allocated": [item for item in of("ResourceClaim").values() if "status" in item],
        "features": {name: gates.get(gate, True) for name, gate in FEATURES.items()},
    }
    return {"cluster": cluster}


def comparable(allocation: JSON) -> JSON:
    """The allocation with ``True`` in place of each share ID, which is random."""
    devices = allocation.get("devices") or {}
    results = [item | {"shareID": "shareID" in item} for item in devices.get("results", [])]
    return allocation | {"devices": devices | {"results": results}}


def _repeated(devices: list[JSON], groups: int) -> Iterator[JSON]:
    """Makes the devices equal groups, each on a socket and a counter set of its own."""
    for number, device in enumerate(devices):
        like, group = devices[number // groups], number % groups
        found = like | {"name": device["name"]}
        found["attributes"] = like["attributes"] | {_SOCKET: {"int": group}}
        counters = like.get("consumesCounters", [])
        yield found | {"consumesCounters": [c | {"counterSet": "abc"[group]} for c in counters]}


class RandomCluster:
    """Each cluster has some features often and the others never, so that they meet each other."""

    def __init__(self, seed: str) -> None:
        self.dice = dice = random.Random(seed)
        self._rates: dict[str, float] = {}
        self.gates = self._gates()
        if not any(on for gate, on in self.gates.items() if gate not in _STABLE):
            # The oldest allocator tries pools in random order: give each node one of a driver.
            self._rates = dict.fromkeys(
                ("network devices", "moving pool", "a node for each device"), 0
            )
        self.nodes = [f"node-{number}" for number in range(dice.randint(1, 3))]
        self._most = dice.choice((3, 4, 6, 9, 20))
        self._results: list[JSON] = []
        self.claims = [f"claim-{number}" for number in range(dice.choice((1, 1, 2, 3)))]
        self.objects = [
            *map(self._node, self.nodes),
            *map(self._class, (GPU, NIC)),
            *(item for n in self.nodes for d in (GPU, NIC) for item in self._pool(d, n)),
            *map(self._claim, self.claims),
        ]
        for number, result in enumerate(self._results):
            status = allocated(result)
            self.objects.append(resource("ResourceClaim", f"other-{number}", {}, status=status))
        entries = [{"name": name, "resourceClaimName": name} for name in self.claims]
        spec = {"containers": [{"name": "main"}], "resourceClaims": entries}
        self.pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec}

    def has(self, feature: str, clusters: float = 0.2, rate: float = 0.4) -> bool:
        if feature not in self._rates:
            self._rates[feature] = rate if self.dice.random() < clusters else 0
        return self.dice.random() < self._rates[feature]

    def _gates(self) -> dict[str, bool]:
        """Often those of one of the scheduler's three allocators."""
        kind = self.dice.random()
        return {
            gate: not self.has("gate off", 0.2, 0.25)
            and (kind > 0.1 or gate in _STABLE)
            and (kind > 0.3 or not any(word in gate for word in _ALPHA))
            for gate in FEATURES.values()
        }

    def _node(self, name: str) -> JSON:
        metadata = {"name": name, "labels": {"zone": self.dice.choice("ab")}}
        status: JSON = {"allocatable": {"pods": "10"}}
        status["declaredFeatures"] = ["DRAOptionalNodeOperations"] * self.dice.randint(0, 1)
        return {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status}

    def _class(self, driver: str) -> JSON:
        spec: JSON = {"selectors": [{"cel": {"expression": f'device.driver == "{driver}"'}}]}
        if self.has("class config"):
            spec["config"] = [{"opaque": {"driver": driver, "parameters": {"of": "class"}}}]
        return resource("DeviceClass", driver, spec)

    def _place(self, node: str) -> JSON:
        if not self.has("network devices", 0.25):
            return {"nodeName": node}
        zone = {"key": "zone", "operator": "In", "values": self.dice.sample("abc", 2)}
        selector = {"nodeSelectorTerms": [{"matchExpressions": [zone]}]}
        elsewhere = {"nodeName": self.dice.choice(self.nodes)}
        return self.dice.choice([{"allNodes": True}, {"nodeSelector": selector}, elsewhere])

    def _pool(self, driver: str, node: str) -> Iterator[JSON]:
        dice, name = self.dice, "moving" if self.has("moving pool", 0.07, 0.7) else node
        partitioned = self.has("counters", 0.25, 0.7)
        specs: list[JSON] = []
        for number in range(dice.choice((1, 1, 2))):
            first = 0 if self.has("same names", 0.05) else 100 * number
            names = (f"d{first + i}" for i in range(dice.randint(1, self._most)))
            devices = [self._device(driver, name, item, partitioned=partitioned) for item in names]
            if self.has("equal groups", 0.3, 1):
                devices = list(_repeated(devices, dice.choice((2, 3))))
            spec = {"devices": devices, **self._place(node)}
            if self.has("a node for each device", 0.08):
                devices = [device | self._place(node) for device in devices]
                spec = {"devices": devices, "perDeviceNodeSelection": True}
            if self.has("node operations", 0.07):
                spec["skipNodeOperations"] = ["PrepareResources"]
            specs.append(spec)
        if partitioned:
            counters = {"slots": {"value": str(dice.randint(2, 9))}, "memory": {"value": "8Gi"}}
            sets = [{"name": card, "counters": counters} for card in "abc"]
            specs.append(
                {"sharedCounters": sets[self.has("no counters", 0.1) :], **self._place(node)}
            )
        count = len(specs) + self.has("incomplete", 0.1, 0.3)
        pool = {"name": name, "generation": dice.randint(1, 3), "resourceSliceCount": count}
        for number, spec in enumerate(specs):
            slice_name = f"{dice.choice('xyz')}-{node}-{driver}-{number}"
            yield resource("ResourceSlice", slice_name, {"driver": driver, "pool": pool, **spec})

    def _device(self, driver: str, pool: str, name: str, *, partitioned: bool) -> JSON:
        dice = self.dice
        attributes: JSON = {
            "size": {"int": dice.randint(1, 3)},
            _SOCKET: {"int": dice.randint(0, 2)},
        }
        if self.has("list", 0.12):
            attributes[_SOCKET] = {"ints": dice.sample(range(4), 2)}
        if self.has("no attribute", 0.15, 0.1):
            del attributes[dice.choice(list(attributes))]
        device: JSON = {"name": name, "attributes": attributes, **self._capacity()}
        if self.has("taint", 0.2, 0.2):
            device["taints"] = [{"key": "bad", "effect": dice.choice(("NoSchedule", "None"))}]
        if self.has("binding", 0.1, 0.15):
            device |= {"bindingConditions": ["Ready"], "bindingFailureConditions": ["Failed"]}
            device["bindsToNode"] = dice.random() < 0.5
        if partitioned and dice.random() < 0.8:
            counters = {"slots": {"value": dice.choice("1123")}, "memory": {"value": "1Gi"}}
            groups = dice.sample("xyz", dice.randint(1, 2)) if self.has("groups", 0.3, 0.8) else []
            consumed = {"counterSet": dice.choice("ab"), "counters": counters}
            device["consumesCounters"] = [consumed | {"compatibilityGroups": groups}]
        if self.has("in use", 0.6, 0.25):
            result: JSON = {"request": "r", "driver": driver, "pool": pool, "device": name}
            if device.get("allowMultipleAllocations") and dice.random() < 0.9:
                result |= {"shareID": f"share-{name}", "consumedCapacity": {"cores": "2"}}
            self._results.append(result | {"adminAccess": dice.random() < 0.1})
        return device

    def _capacity(self) -> JSON:
        dice = self.dice
        if not self.has("capacity", 0.35, 0.85):
            return {}
        capacity: JSON = {"value": dice.choice(("4", "8"))}
        if dice.random() < 0.3:
            return {"capacity": {"cores": capacity}}
        policies: list[JSON] = [
            {"default": "1"},
            {"default": "2", "validValues": ["1", "2", "4"]},
            {"default": "1", "validRange": {"min": "1", "step": "2", "max": "7"}},
            {"default": "500m", "validRange": {"min": "500m", "step": "500m"}},
        ]
        capacity |= {"requestPolicy": dice.choice(policies)} if dice.random() < 0.7 else {}
        return {"capacity": {"cores": capacity}, "allowMultipleAllocations": True}

    def _claim(self, name: str) -> JSON:
        dice, requests, names = self.dice, [], []
        for number in range(dice.choice((1, 2, 2, 3, 4))):
            request: JSON = {"name": f"r{number}", "exactly": self._exactly()}
            names.append(request["name"])
            if self.has("alternatives", 0.3):
                options = [{"name": f"s{i}", **self._exactly()} for i in range(dice.randint(1, 3))]
                request = {"name": request["name"], "firstAvailable": options}
                names.append(f"r{number}/s0")
            elif self.has("admin access", 0.12):
                request["exactly"]["adminAccess"] = True
            requests.append(request)

        def some() -> list[str]:
            return dice.sample(names, dice.randint(0, min(len(names), 2)))

        kinds = ["matchAttribute"] * 2 + ["distinctAttribute"]
        constraints = [
            {dice.choice(kinds): dice.choice((_SOCKET, _SOCKET, f"{GPU}/size")), "requests": some()}
            for _ in range(2)
            if self.has("constraint", 0.6, 0.6)
        ]
        opaque = {"driver": GPU, "parameters": {"of": name}}
        config = [{"opaque": opaque, "requests": some()}] * self.has("claim config")
        devices = {"requests": requests, "constraints": constraints, "config": config}
        return resource("ResourceClaim", name, {"devices": devices})

    def _exactly(self) -> JSON:
        dice = self.dice
        driver = dice.choice((GPU, GPU, NIC))
        size = f'device.attributes["{driver}"].size'
        count = (
            dice.randint(1, self._most) if self.has("many", 0.4, 0.5) else dice.choice((1, 1, 2))
        )
        found: JSON = {"deviceClassName": driver, "allocationMode": "ExactCount", "count": count}
        if self.has("all", 0.15, 0.3):
            found = {"deviceClassName": driver, "allocationMode": "All"}
        if self.has("selector", 0.4):
            expression = f"{size} {dice.choice(('>=', '==', '<', '>'))} {dice.randint(1, 4)}"
            expression = "device.allowMultipleAllocations" if dice.random() < 0.1 else expression
            found["selectors"] = [{"cel": {"expression": expression}}]
        if self.has("toleration", 0.3):
            found["tolerations"] = dice.choice(
                ([{"key": "bad", "operator": "Exists"}], [{"operator": "Equal"}])
            )
        if self._rates.get("capacity") and dice.random() < 0.6:
            huge = ("9223372036854775807", "1e19", "-1", "1500u")
            amounts = huge if self.has("overflow", 0.1) else ("1", "1", "1200m", "2", "3", "5", "9")
            found["capacity"] = {"requests": {"cores": dice.choice(amounts)}}
        if self.has("derived", 0.07):
            found["derivedAttributes"] = [{"name": _SOCKET, "expression": f"{size} / 2"}]
        return found
