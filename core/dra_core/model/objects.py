"""Metadata and conditions of API objects."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from types import MappingProxyType
from typing import Any

#: The default of every field that holds a map: one shared object that cannot be changed.
EMPTY: Mapping[str, Any] = MappingProxyType({})
#: For fields that drivers set. ``Sequence[str]`` would also admit a single string.
Strings = tuple[str, ...] | list[str]


def empty_map() -> Any:
    return field(default_factory=lambda: EMPTY)


@dataclass(frozen=True, slots=True)
class Metadata:
    name: str = ""
    namespace: str = ""
    generate_name: str = ""
    uid: str = ""
    resource_version: str = ""
    generation: int | None = None
    creation_timestamp: datetime | None = None
    deletion_timestamp: datetime | None = None
    labels: Mapping[str, str] = empty_map()
    annotations: Mapping[str, str] = empty_map()
    finalizers: tuple[str, ...] = ()
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class Condition:
    type: str
    status: str
    reason: str = ""
    message: str = ""
    last_transition_time: datetime | None = None
    observed_generation: int | None = None
    unknown: Mapping[str, Any] = empty_map()
