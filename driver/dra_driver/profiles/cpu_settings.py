"""The options of profile ``cpu``. A new one needs an entry in ``OPTIONS``, and a field."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Literal, cast

from dra_driver import api
from dra_driver.profiles import simulation

_TOPOLOGY: Final = re.compile(r"([1-9]\d{0,2})x([1-9]\d{0,3})")


@dataclass(frozen=True)
class CpuSettings:
    """Each field has the value of the option of the same name."""

    topology: Sequence[api.NumaNode]
    sysfs: Path
    devices: Literal["numa", "cpu"]
    capacity: str
    multiplier: api.Quantity
    pcie: bool
    variables: simulation.Variables

    @classmethod
    def read(cls, context: api.Context) -> CpuSettings:
        return cls(
            topology=context.option(TOPOLOGY),
            sysfs=context.option(SYSFS),
            devices=context.option(DEVICES),
            capacity=context.option(CAPACITY),
            multiplier=context.option(MULTIPLIER),
            pcie=context.option(PCIE),
            variables=context.option(simulation.VARIABLES),
        )


def _topology(text: str) -> list[api.NumaNode]:
    if not text:
        return []
    match = _TOPOLOGY.fullmatch(text)
    if not match:
        raise ValueError("expected NODESxCPUS such as 2x8, or an empty value to read sysfs")
    node_count = int(match[1])
    cpus_per_node = int(match[2])
    nodes = []
    for number in range(node_count):
        first_cpu = number * cpus_per_node
        cpus = tuple(range(first_cpu, first_cpu + cpus_per_node))
        nodes.append(api.NumaNode(number, cpus, socket=number))
    return nodes


def _folder(text: str) -> Path:
    path = Path(text)
    if not path.is_absolute():
        raise ValueError("expected an absolute path")
    return path


def _devices(text: str) -> Literal["numa", "cpu"]:
    if text not in ("numa", "cpu"):
        raise ValueError("expected numa or cpu")
    return cast("Literal['numa', 'cpu']", text)


TOPOLOGY: Final = api.Option(
    "topology",
    "",
    "Simulate NUMA nodes and their CPUs, such as 2x8. By default, the real CPUs are published.",
    _topology,
)
SYSFS: Final = api.Option("sysfs", "/sys", "Read sysfs from this directory.", _folder)
DEVICES: Final = api.Option(
    "devices",
    "numa",
    "With 'numa', each NUMA node is a device. With 'cpu', each CPU is a device cpu-N, and "
    "claims request a count.",
    _devices,
)
CAPACITY: Final = api.Option("capacity", "cpus", "Give the capacity of a NUMA node this name.")
MULTIPLIER: Final = api.Option(
    "multiplier",
    "1",
    "Count each CPU as this much of the node's allocatable cpu.",
    api.Quantity.parse,
)
PCIE: Final = api.Option(
    "pcie",
    "no",
    "Publish the attribute pcieRoot, as a list if a NUMA node has several roots.",
    api.parse_bool,
)
OPTIONS: Final = (
    TOPOLOGY,
    SYSFS,
    DEVICES,
    CAPACITY,
    MULTIPLIER,
    PCIE,
    simulation.VARIABLES,
)
