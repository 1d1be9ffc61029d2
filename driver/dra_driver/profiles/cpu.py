"""Profile ``cpu``: the CPUs of each NUMA node as one device that many claims share.

A claim requests a capacity ``cpus`` of one device, so all CPUs of the claim are on one NUMA node.
Kubernetes subtracts these CPUs from the node's allocatable ``cpu`` (``nodeAllocatableResources``),
so the pod must not request ``cpu`` for them. The topology is read from sysfs, or simulated:
``topology=2x8`` means two NUMA nodes with eight CPUs each.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from typing import ClassVar, Final

from dra_driver import api

CPUS: Final = "cpus"
_TOPOLOGY: Final = re.compile(r"([1-9]\d{0,2})x([1-9]\d{0,3})")
_ONE: Final = api.Quantity.parse("1")


def _topology(text: str) -> list[api.NumaNode]:
    if not text:
        return []
    match = _TOPOLOGY.fullmatch(text)
    if not match:
        raise ValueError("expected NODESxCPUS such as 2x8, or an empty value to read sysfs")
    nodes, cpus = int(match[1]), int(match[2])
    return [api.NumaNode(n, tuple(range(n * cpus, (n + 1) * cpus)), n) for n in range(nodes)]


def _folder(text: str) -> Path:
    path = Path(text)
    if not path.is_absolute():
        raise ValueError("expected an absolute path")
    return path


class CpuProfile:
    """Publishes the devices ``numa-0``, ``numa-1`` and so on, in a pool named after the Node."""

    SUMMARY: ClassVar[str] = "CPUs of each NUMA node, shared by claims"
    DRIVER_NAME: ClassVar[str] = "cpu.example.com"
    OPTIONS: ClassVar[Sequence[api.Option]] = (
        api.Option(
            "topology", "", "simulated NUMA nodes and CPUs of each node, e.g. 2x8", _topology
        ),
        api.Option("sysfs", "/sys", "where sysfs is mounted", _folder),
    )

    def __init__(self, context: api.Context) -> None:
        self._context = context
        self._node = context.node_name

    def pools(self) -> Sequence[api.Pool]:
        nodes = self._nodes()
        if not nodes:
            where = self._context.options()["sysfs"]
            raise api.PreparationFailed(
                f"no CPUs found in {where}; check that sysfs is mounted there"
            )
        devices = tuple(self._device(node) for node in nodes)
        return [api.Pool(api.PoolName(self._node), devices)]

    def _nodes(self) -> list[api.NumaNode]:
        options = self._context.options()
        simulated = _topology(options["topology"])
        return simulated or api.Sysfs(Path(options["sysfs"])).numa_nodes()

    def _device(self, node: api.NumaNode) -> api.Device:
        count = api.Quantity.parse(str(len(node.cpus)))
        attributes: dict[str, api.AttributeValue] = dict(api.Sysfs().numa_attribute(node.number))
        if node.socket is not None:
            attributes["socket"] = node.socket
        if len(node.cpus) > 1:
            whole_cpus = api.RequestRange(minimum=_ONE, maximum=count, step=_ONE)
            policy = api.RequestPolicy(default=_ONE, valid_range=whole_cpus)
        else:  # the API requires a step within the capacity
            policy = api.RequestPolicy(default=_ONE, valid_values=(_ONE,))
        mapping = api.AllocatableMapping(capacity_key=CPUS, capacity_multiplier=_ONE)
        return api.Device(
            name=api.DeviceName(f"numa-{node.number}"),
            attributes=attributes,
            capacity={CPUS: api.Capacity(count, policy)},
            allow_multiple_allocations=True,
            node_allocatable={"cpu": api.NodeAllocatable(mapping)},
        )

    def prepare(
        self, claim: api.Claim, results: Sequence[api.AllocationResult]
    ) -> Sequence[api.ContainerEdits]:
        """Set an environment variable to the number of allocated CPUs. Does not pin any CPUs."""
        known = {f"numa-{node.number}": node for node in self._nodes()}
        edits = []
        for result in results:
            node = known.get(result.device)
            if node is None:
                raise api.UnknownDevice(
                    f"pool {result.pool!r} has no device {result.device!r} (devices: "
                    f"{', '.join(known)}); delete the pod to get another device allocated"
                )
            count = result.consumed_capacity.get(CPUS, api.Quantity.parse(str(len(node.cpus))))
            edits.append(api.ContainerEdits(env={f"DRA_CPUS_NUMA_{node.number}": str(count)}))
        return edits

    def unprepare(self, claim: api.ClaimReference) -> None:
        """Does nothing, because ``prepare`` changes no device."""
