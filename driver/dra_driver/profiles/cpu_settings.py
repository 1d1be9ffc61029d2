"""The options of profile ``cpu``. A new one needs an entry in ``OPTIONS``, and a field."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Literal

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
    def parse(cls, options: Mapping[str, str]) -> CpuSettings:
        return cls(**simulation.values(OPTIONS, options))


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


def _devices(text: str) -> str:
    if text not in ("numa", "cpu"):
        raise ValueError("expected numa or cpu")
    return text


OPTIONS: Final = (
    api.Option("topology", "", "simulated NUMA nodes and CPUs of each node, e.g. 2x8", _topology),
    api.Option("sysfs", "/sys", "where sysfs is mounted", _folder),
    api.Option("devices", "numa", "cpu: each CPU is a device cpu-N, which claims count", _devices),
    api.Option("capacity", "cpus", "name of the capacity of a NUMA node"),
    api.Option("multiplier", "1", "allocatable cpu that each CPU takes", api.Quantity.parse),
    api.Option(
        "pcie",
        "no",
        "yes: attribute pcieRoot; a list if a NUMA node has several",
        simulation.yes,
    ),
    simulation.VARIABLES,
)
