"""The options of profile ``gpu``. A new one needs an entry in ``OPTIONS``, and a field.

The framework checks the text of each option before the driver starts, and at each reload. Then
``context.option`` returns what the checking function has made of it.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, Literal, cast, get_args

from dra_driver import api
from dra_driver.profiles import simulation

COUNT_MAX: Final = 10_000
FAULTS_DIR: Final = "gpu-faults"

Effect = Literal["NoSchedule", "NoExecute", "None"]


@dataclass(frozen=True)
class GpuSettings:
    """Each field has the value of the option of the same name."""

    count: int
    model: str
    driver_version: str
    uuid_seed: str
    memory: api.Quantity
    failed: frozenset[int]
    fault_effect: Effect | None
    partitions: int
    shared: bool
    pod_overhead: Mapping[str, api.Quantity]
    container_overhead: Mapping[str, api.Quantity]
    binding_condition: str
    numa: int
    ring: bool
    status: bool
    metadata: bool
    variables: simulation.Variables

    @classmethod
    def read(cls, context: api.Context) -> GpuSettings:
        return cls(
            count=context.option(COUNT),
            model=context.option(MODEL),
            driver_version=context.option(DRIVER_VERSION),
            uuid_seed=context.option(UUID_SEED),
            memory=context.option(MEMORY),
            failed=context.option(FAILED),
            fault_effect=context.option(FAULT_EFFECT),
            partitions=context.option(PARTITIONS),
            shared=context.option(SHARED),
            pod_overhead=context.option(POD_OVERHEAD),
            container_overhead=context.option(CONTAINER_OVERHEAD),
            binding_condition=context.option(BINDING_CONDITION),
            numa=context.option(simulation.NUMA),
            ring=context.option(RING),
            status=context.option(STATUS),
            metadata=context.option(simulation.METADATA),
            variables=context.option(simulation.VARIABLES),
        )

    @property
    def binding_conditions(self) -> tuple[str, ...]:
        return (self.binding_condition,) if self.binding_condition else ()

    @property
    def binding_failure_conditions(self) -> tuple[str, ...]:
        return tuple(f"{condition}Failed" for condition in self.binding_conditions)


def _short(text: str) -> str:
    if not 0 < len(text.encode()) <= 64:
        raise ValueError("expected 1 to 64 bytes of text")
    return text


def _version(text: str) -> str:
    if not api.is_semantic_version(_short(text)):
        raise ValueError("expected a semantic version such as 1.2.3")
    return text


def _indices(text: str) -> frozenset[int]:
    parts = text.split(",") if text else []
    if not all(part.isascii() and part.isdigit() and len(part) <= 5 for part in parts):
        raise ValueError("expected indices separated by commas, such as 0,3")
    return frozenset(map(int, parts))


def _effect(text: str) -> Effect | None:
    if text and text not in get_args(Effect):
        raise ValueError("expected NoSchedule, NoExecute, None, or nothing")
    return cast("Effect", text) if text else None


def _amounts(text: str) -> dict[str, api.Quantity]:
    pairs = [part.partition("=") for part in text.split(",") if part]
    if not all(re.fullmatch(r"cpu|memory|hugepages-\w+", name) and sign for name, sign, _ in pairs):
        raise ValueError("expected amounts such as cpu=100m,memory=64Mi")
    return {name: api.Quantity(amount) for name, _, amount in pairs}


COUNT: Final = api.Option(
    "count",
    "8",
    f"Simulate this many GPUs, from 0 to {COUNT_MAX}.",
    simulation.number(COUNT_MAX),
)
MODEL: Final = api.Option("model", "SIM-100", "Set the attribute 'model'.", _short)
DRIVER_VERSION: Final = api.Option(
    "driver-version",
    "1.0.0",
    "Set the attribute 'driverVersion' to this semantic version.",
    _version,
)
UUID_SEED: Final = api.Option(
    "uuid-seed",
    "",
    "Derive the UUIDs from this text, so that a second driver with this profile on a node "
    "gets different ones.",
)
MEMORY: Final = api.Option(
    "memory", "80Gi", "Set the capacity 'memory' to this quantity.", api.Quantity.parse
)
FAILED: Final = api.Option(
    "failed",
    "",
    "Give the GPUs with these indices the taint gpu.example.com/failed:NoExecute.",
    _indices,
)
FAULT_EFFECT: Final = api.Option(
    "fault-effect",
    "NoSchedule",
    f"Taint a GPU with this effect while it has a file in {FAULTS_DIR}. Leave it empty for no "
    "taint.",
    _effect,
)
PARTITIONS: Final = api.Option(
    "partitions",
    "0",
    "Divide each GPU into this many partitions, which share its counters with the device "
    "gpu-N-full.",
    simulation.number(16),
)
SHARED: Final = api.Option(
    "shared",
    "no",
    "Let claims share the capacities 'memory' and 'compute'.",
    api.parse_bool,
)
POD_OVERHEAD: Final = api.Option(
    "pod-overhead",
    "",
    "Reserve these node resources for each GPU of a pod, such as cpu=100m,memory=64Mi.",
    _amounts,
)
CONTAINER_OVERHEAD: Final = api.Option(
    "container-overhead",
    "",
    "Reserve these node resources for each GPU of a container.",
    _amounts,
)
BINDING_CONDITION: Final = api.Option(
    "binding-condition",
    "",
    "Make pods wait for this condition, such as Ready. The attacher 'delay' sets it.",
)
RING: Final = api.Option(
    "ring",
    "no",
    "Publish the list attribute 'links', which connects each GPU to its two neighbours.",
    api.parse_bool,
)
STATUS: Final = api.Option(
    "status", "no", "Write data about the GPU to each claim's status.", api.parse_bool
)
OPTIONS: Final = (
    COUNT,
    MODEL,
    DRIVER_VERSION,
    UUID_SEED,
    MEMORY,
    FAILED,
    FAULT_EFFECT,
    PARTITIONS,
    SHARED,
    POD_OVERHEAD,
    CONTAINER_OVERHEAD,
    BINDING_CONDITION,
    simulation.NUMA,
    RING,
    STATUS,
    simulation.METADATA,
    simulation.VARIABLES,
)
