"""Nodes with 8 GPUs, whose slices are shaped like those of NVIDIA's driver."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from dra_testing.operator.bulk_objects import Requests
from dra_testing.operator.operator_process import GROUP

DRIVER = "gpu.nvidia.com"
XID = f"{DRIVER}/xid"
CARDS = 8
#: The MIG profiles of an H100: how many of its 8 memory slices each takes, and where it can begin.
_PROFILES = {
    "1g10gb": (1, range(7)),
    "1g10gb-me": (1, range(7)),
    "1g20gb": (2, (0, 2, 4, 6)),
    "2g20gb": (2, (0, 2, 4)),
    "3g40gb": (4, (0, 4)),
    "4g40gb": (4, (0,)),
    "7g80gb": (8, (0,)),
}
_ENGINES = (
    "copy-engines",
    "decoders",
    "encoders",
    "jpeg-engines",
    "multiprocessors",
    "ofa-engines",
)

JSON = dict[str, Any]


class GpuFleet:
    """A node has one slice; with ``dynamic_mig``, one for each card and one with counters."""

    def __init__(self, requests: Requests, *, dynamic_mig: bool = False) -> None:
        self.requests = requests
        self.dynamic_mig = dynamic_mig
        self.nodes = 0

    def grow_to(self, nodes: int) -> None:
        self.requests.each(self._add_node, range(self.nodes, nodes))
        self.nodes = nodes

    def fail_first_card(self, node: int) -> None:
        self._set_taints(node, [{"key": XID, "value": "48", "effect": "NoSchedule"}])

    def mend_first_card(self, node: int) -> None:
        self._set_taints(node, [])

    def _set_taints(self, node: int, taints: list[JSON]) -> None:
        patch = [{"op": "add", "path": "/spec/devices/0/taints", "value": taints}]
        self.requests.send("PATCH", f"{GROUP}/resourceslices/{node_name(node)}-0", patch)

    def _add_node(self, node: int) -> None:
        self.requests.send("POST", "/api/v1/nodes", {"metadata": {"name": node_name(node)}})
        for item in slices(node, dynamic_mig=self.dynamic_mig):
            self.requests.send("POST", f"{GROUP}/resourceslices", item)


def slices(node: int, *, dynamic_mig: bool) -> Iterator[JSON]:
    name = node_name(node)
    contents = [{"devices": [_gpu(node, card) for card in range(CARDS)]}]
    if dynamic_mig:
        contents = [{"devices": list(_partitions(node, card))} for card in range(CARDS)]
        sets = [{"name": f"gpu-{card}", "counters": _counters(0, 8)} for card in range(CARDS)]
        contents.append({"sharedCounters": sets})
    pool = {"name": name, "generation": 1, "resourceSliceCount": len(contents)}
    for number, content in enumerate(contents):
        spec = {"driver": DRIVER, "nodeName": name, "pool": pool, **content}
        yield {"metadata": {"name": f"{name}-{number}"}, "spec": spec}


def node_name(node: int) -> str:
    return f"node-{node}"


def uuid(node: int, card: int) -> str:
    return f"GPU-{node:08x}-0000-0000-0000-{card:012x}"


def address(card: int) -> str:
    return f"0000:{0x1A + card:02x}:00.0"


def _attributes(card: int, **texts: str) -> JSON:
    return {
        "architecture": {"string": "Hopper"},
        "brand": {"string": "Nvidia"},
        "productName": {"string": "NVIDIA H100 80GB HBM3"},
        "cudaComputeCapability": {"version": "9.0.0"},
        "cudaDriverVersion": {"version": "13.0.0"},
        "driverVersion": {"version": "580.82.7"},
        "resource.kubernetes.io/pciBusID": {"string": address(card)},
        **{name: {"string": text} for name, text in texts.items()},
    }


def _gpu(node: int, card: int) -> JSON:
    return {
        "name": f"gpu-{card}",
        "attributes": _attributes(card, type="gpu", uuid=uuid(node, card)),
        "capacity": {"memory": {"value": "80Gi"}},
    }


def _capacity(size: int) -> JSON:
    capacity = {name.replace("-e", "E"): {"value": str(size)} for name in _ENGINES}
    return capacity | {"memory": {"value": f"{10 * size}Gi"}}


def _counters(first: int, size: int) -> JSON:
    counters = {name: {"value": str(size)} for name in _ENGINES}
    counters["memory"] = {"value": f"{10 * size}Gi"}
    for number in range(first, first + size):
        counters[f"memory-slice-{number}"] = {"value": "1"}
    return counters


def _partitions(node: int, card: int) -> Iterator[JSON]:
    """Yields the whole card, and each of its 25 possible partitions."""

    def consumes(first: int, size: int) -> list[JSON]:
        return [{"counterSet": f"gpu-{card}", "counters": _counters(first, size)}]

    yield _gpu(node, card) | {"consumesCounters": consumes(0, 8)}
    parent = uuid(node, card)
    for profile, (size, places) in _PROFILES.items():
        for first in places:
            yield {
                "name": f"gpu-{card}-mig-{profile}-{first}",
                "attributes": _attributes(card, type="mig", profile=profile, parentUUID=parent),
                "capacity": _capacity(size),
                "consumesCounters": consumes(first, size),
            }
