"""The simulated hardware of profile ``gpu``: what a real driver learns from a library."""

from __future__ import annotations

import re
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from dra_driver import api
from dra_driver.profiles import simulation
from dra_driver.profiles.gpu import partitions
from dra_driver.profiles.gpu.partitions import Part
from dra_driver.profiles.gpu.settings import COUNT_MAX, GpuSettings

_NAME: Final = re.compile(r"gpu-(?P<index>[0-9]+)(?P<suffix>-full|-partition-[0-9]{1,2})?")


@dataclass(frozen=True)
class Gpu:
    """A device: a whole GPU, or one of its partitions."""

    index: int
    suffix: str
    uuid: str
    part: Part

    @property
    def name(self) -> str:
        return f"gpu-{self.index}{self.suffix}"

    @property
    def partition(self) -> int | None:
        """Returns the number of the partition, or None for a whole GPU."""
        _, separator, number = self.suffix.partition("-partition-")
        return int(number) if separator else None

    @property
    def device_file(self) -> str:
        if self.partition is None:
            return f"/dev/sim-gpu{self.index}"
        return f"/dev/sim-gpu{self.index}p{self.partition}"

    @property
    def minor(self) -> int:
        """Returns the minor number of the device file, which is unique on the node."""
        if self.partition is None:
            return self.index
        return self.index + COUNT_MAX * (self.partition + 1)


class Gpus:
    """The GPUs of a node. An instance never changes, so threads can share it."""

    def __init__(self, node: str, settings: GpuSettings) -> None:
        self.node = node
        self.settings = settings
        self.parts = partitions.parts(settings)
        self.overhead: dict[str, api.NodeAllocatable] = {}
        for resource in {**settings.pod_overhead, **settings.container_overhead}:
            per_pod = settings.pod_overhead.get(resource)
            per_container = settings.container_overhead.get(resource)
            overhead = api.AllocatableOverhead(per_pod, per_container)
            self.overhead[resource] = api.NodeAllocatable(overhead=overhead)

    def all(self) -> Iterator[Gpu]:
        for index in range(self.settings.count):
            for suffix in self.parts:
                yield self._gpu(index, suffix)

    def counter_sets(self) -> tuple[api.CounterSet, ...]:
        return partitions.counter_sets(self.settings)

    def find(self, result: api.AllocationResult) -> Gpu:
        """Returns the allocated device. Raises UnknownDevice if the node no longer has it."""
        gpu = self._named(result.device)
        if gpu is None or result.pool != self.node:
            raise api.UnknownDevice(
                f"pool {result.pool!r} has no device {result.device!r} (this driver has "
                f"{self.settings.count} GPUs in pool {self.node!r}); delete the pod to get another "
                "device allocated (with a named claim, stop all workloads that use it)"
            )
        return gpu

    def current_name(self, name: str) -> str | None:
        """Maps a device name from an earlier partitioning to today's name of its whole GPU.

        After the option ``partitions`` has changed, a device that is still in use blocks that GPU.
        """
        gpu = self._named(name)
        if gpu is None:
            return None
        return f"gpu-{gpu.index}-full" if self.settings.partitions else f"gpu-{gpu.index}"

    def attributes(self, gpu: Gpu) -> dict[str, api.AttributeValue]:
        settings = self.settings
        attributes: dict[str, api.AttributeValue] = {
            "uuid": gpu.uuid,
            "model": settings.model,
            "driverVersion": api.Version(settings.driver_version),
            "index": gpu.index,
            **gpu.part.attributes,
        }
        if settings.ring:  # link N is between the GPUs N and N + 1
            attributes["links"] = tuple(sorted({gpu.index, (gpu.index - 1) % settings.count}))
        return attributes | simulation.place(gpu.index, settings.count, settings.numa)

    def status(self, gpu: Gpu) -> dict[str, Any]:
        """Returns the data for the status of a claim."""
        return {
            "uuid": {"string": gpu.uuid},
            "model": {"string": self.settings.model},
            "driverVersion": {"version": self.settings.driver_version},
        }

    def _named(self, name: str) -> Gpu | None:
        """Looks up a device, even by a name from an earlier partitioning that a claim still has."""
        match = _NAME.fullmatch(name)
        if not match or int(match["index"]) >= self.settings.count:
            return None
        return self._gpu(int(match["index"]), match["suffix"] or "")

    def _gpu(self, index: int, suffix: str) -> Gpu:
        # As with real hardware, a UUID stays the same when the driver restarts.
        name = f"gpu-{index}.{self.node}"
        if self.settings.uuid_seed:
            name += f"/{self.settings.uuid_seed}"
        identity = f"GPU-{uuid.uuid5(uuid.NAMESPACE_DNS, name)}"
        return Gpu(index, suffix, identity, self.parts.get(suffix) or Part())
