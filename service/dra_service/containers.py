"""What a container gets from its CDI devices, as the tests of a driver see it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any

#: The ``containerEdits`` of the CDI devices of a container, in order.
Edits = Sequence[Mapping[str, Any]]


@dataclass(frozen=True, slots=True)
class Container:
    """The changes that a simulated container received from its devices."""

    #: The environment variables that the devices set.
    env: Mapping[str, str]
    #: The CDI descriptions of device nodes, by their paths in the container.
    devices: Mapping[str, Mapping[str, Any]]
    #: The mounted host paths, by their paths in the container.
    mounts: Mapping[str, Path]
    #: The CDI descriptions of hooks. They are not run.
    hooks: Sequence[Mapping[str, Any]]
    #: The IDs of supplementary groups.
    groups: Sequence[int]

    def read_text(self, path: str) -> str:
        """Returns the content of a mounted file, by its path in the container."""
        for inside in sorted(self.mounts, reverse=True):
            if PurePosixPath(path).is_relative_to(inside):
                return (self.mounts[inside] / PurePosixPath(path).relative_to(inside)).read_text()
        raise FileNotFoundError(f"{path} is in none of the mounts {sorted(self.mounts)}")


def container(edits: Edits) -> Container:
    def listed(name: str) -> list[Any]:
        return [item for found in edits for item in found.get(name) or ()]

    return Container(
        env=dict(variable.partition("=")[::2] for variable in listed("env")),
        devices={node["path"]: node for node in listed("deviceNodes")},
        mounts={mount["containerPath"]: Path(mount["hostPath"]) for mount in listed("mounts")},
        hooks=listed("hooks"),
        groups=listed("additionalGids"),
    )
