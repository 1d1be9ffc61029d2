"""The parameters of profile ``gpu``: how the containers of a claim share a GPU."""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import Annotated, Literal

from dra_driver import api


class Interval(enum.Enum):
    DEFAULT = "Default"
    SHORT = "Short"
    MEDIUM = "Medium"
    LONG = "Long"


@dataclass(frozen=True)
class TimeSlicing:
    interval: Interval = Interval.DEFAULT


@dataclass(frozen=True)
class SpacePartitioning:
    partition_count: Annotated[int, api.Parameter(minimum=0)] = 1


@dataclass(frozen=True)
class Sharing:
    strategy: Literal["TimeSlicing", "SpacePartitioning"]
    time_slicing_config: TimeSlicing | None = None
    space_partitioning_config: SpacePartitioning | None = None

    def __post_init__(self) -> None:
        if self.strategy == "TimeSlicing" and self.space_partitioning_config:
            raise ValueError("spacePartitioningConfig needs the strategy SpacePartitioning")
        if self.strategy == "SpacePartitioning" and self.time_slicing_config:
            raise ValueError("timeSlicingConfig needs the strategy TimeSlicing")

    def variables(self) -> dict[str, str]:
        """Returns the settings as environment variables, whose names still lack a prefix."""
        if self.strategy == "TimeSlicing":
            interval = (self.time_slicing_config or TimeSlicing()).interval
            return {"SHARING_STRATEGY": self.strategy, "TIMESLICE_INTERVAL": interval.value}
        count = (self.space_partitioning_config or SpacePartitioning()).partition_count
        return {"SHARING_STRATEGY": self.strategy, "PARTITION_COUNT": str(count)}


@dataclass(frozen=True)
class GpuConfig:
    """The opaque parameters of a claim or a DeviceClass. The framework validates them."""

    api_version: Literal["gpu.resource.example.com/v1alpha1"] = "gpu.resource.example.com/v1alpha1"
    kind: Literal["GpuConfig"] = "GpuConfig"
    sharing: Sharing | None = None
