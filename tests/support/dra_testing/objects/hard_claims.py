"""Claims with very many combinations of devices, and ordinary ones, as lines of a batch."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from dra_testing.differential.random_clusters import FEATURES, GPU, JSON, NIC
from dra_testing.objects import builders
from dra_testing.objects.builders import resource

GROUP = "example.com/group"
#: With these the newest of the scheduler's allocators runs.
GATES = dict.fromkeys(FEATURES.values(), True)


def devices(groups: Iterable[int], **more: Any) -> list[JSON]:
    return [
        {"name": f"d{number}", "attributes": {GROUP: {"int": group}}, **more}
        for number, group in enumerate(groups)
    ]


def request(name: str, count: int = 1, driver: str = GPU, **more: Any) -> JSON:
    return builders.request(
        name, driver, **{"allocationMode": "ExactCount", "count": count, **more}
    )


def line(pools: dict[str, list[JSON]], *claims: JSON, used: Iterable[int] = ()) -> JSON:
    """One node with a pool for each driver. ``used`` has the numbers of the GPUs in use."""
    objects: list[JSON] = [{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}}]
    for driver, found in pools.items():
        objects.append(builders.class_selecting(driver, f'device.driver == "{driver}"'))
        objects.append(builders.resource_slice("n", *found, driver=driver, name=driver))
    names = [f"c{number}" for number in range(len(claims))]
    objects += [
        resource("ResourceClaim", n, {"devices": c}) for n, c in zip(names, claims, strict=True)
    ]
    status = builders.allocated(*(builders.result(GPU, "n", f"d{n}") for n in used))
    objects.append(resource("ResourceClaim", "other", {}, status=status))
    return {"objects": objects, "node": "n", "claims": names, "featureGates": GATES}


def pairs(count: int, gpus: Iterable[int], nics: Iterable[int]) -> JSON:
    """Pairs of a GPU and a NIC below one PCIe root."""
    names = [(f"gpu{number}", f"nic{number}") for number in range(count)]
    claim = {
        "requests": [r for g, n in names for r in (request(g), request(n, driver=NIC))],
        "constraints": [{"matchAttribute": GROUP, "requests": list(pair)} for pair in names],
    }
    return line({GPU: devices(gpus), NIC: devices(nics)}, claim)


def aligned(groups: Iterable[int], *counts: int, used: Iterable[int] = ()) -> JSON:
    """For each count a claim for so many CPUs of one NUMA node."""
    same = [{"matchAttribute": GROUP}]
    claims = ({"requests": [request("cpus", count)], "constraints": same} for count in counts)
    return line({GPU: devices(groups)}, *claims, used=used)


_QUARTERS = [number // 32 for number in range(128)]
_PLAIN = {"requests": [request("cpus", 32)]}

#: Each case, and whether it fits. A claim has at most 32 devices, so 64 are two claims.
HARD: dict[str, tuple[JSON, bool]] = {
    "8 aligned pairs": (pairs(8, range(8), reversed(range(8))), True),
    "8 aligned pairs, one NIC elsewhere": (pairs(8, range(8), [0, 1, 2, 9, 4, 5, 6, 7]), False),
    "16 aligned pairs, roots with too few NICs": (
        pairs(16, [n // 2 for n in range(16)], [0, 0, 0, 1, *(n // 2 for n in range(4, 16))]),
        False,
    ),
    "20 of 32 CPUs by NUMA node, of 12 and 20": (aligned([0] * 12 + [1] * 20, 20), True),
    "20 of 32 CPUs by NUMA node, of 16 and 16": (aligned([0, 1] * 16, 20), False),
    "64 of 128 CPUs, 63 free": (
        line({GPU: devices(_QUARTERS)}, _PLAIN, _PLAIN, used=range(65)),
        False,
    ),
    "64 of 128 CPUs by NUMA node, two nodes free": (aligned(_QUARTERS, 32, 32, used=[0, 40]), True),
    "64 of 128 CPUs by NUMA node, one node free": (
        aligned(_QUARTERS, 32, 32, used=[0, 40, 70]),
        False,
    ),
}

_MEMORY = {"capacity": {"memory": {"value": "80Gi"}}}
_SELECTOR = [{"cel": {"expression": 'device.attributes["example.com"].group >= 6'}}]
_SHARE = request("gpu", capacity={"requests": {"memory": "10Gi"}})
_GPUS = {GPU: devices(range(8), **_MEMORY)}

ORDINARY: dict[str, tuple[JSON, bool]] = {
    "1 of 8 GPUs": (line(_GPUS, {"requests": [request("gpu")]}), True),
    "4 of 8 GPUs, 3 in use": (line(_GPUS, {"requests": [request("gpu", 4)]}, used=range(3)), True),
    "4 of 8 GPUs, 5 in use": (line(_GPUS, {"requests": [request("gpu", 4)]}, used=range(5)), False),
    "1 of 8 GPUs by a selector": (
        line(_GPUS, {"requests": [request("gpu", selectors=_SELECTOR)]}),
        True,
    ),
    "a share of a GPU": (
        line(
            {GPU: devices(range(8), allowMultipleAllocations=True, **_MEMORY)},
            {"requests": [_SHARE]},
        ),
        True,
    ),
    "an aligned pair": (pairs(1, range(8), reversed(range(8))), True),
}
