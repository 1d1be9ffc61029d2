"""Versions and feature gates of API servers."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Final

from dra_core.errors import InvalidValue
from dra_core.schema.types import API_VERSIONS, GATE_STATES

#: The feature gates of DRA with their defaults, by minor version of Kubernetes 1.
GATES: Final[Mapping[int, Mapping[str, bool]]] = {
    minor: {gate: state != "off" for gate, state in states.items()}
    for minor, states in GATE_STATES.items()
}
#: The minor version that is assumed if none is given.
DEFAULT_MINOR: Final = 37
#: The versions that a sandbox can run.
SANDBOX_VERSIONS: Final = ("1.36", "1.37", "1.38")


def nearest(minor: int) -> int:
    """Returns the known minor version whose rules are used for a server of this version."""
    return min(max(minor, min(GATES)), max(GATES))


def newer_notice(minor: int) -> str:
    """Returns a notice if the version is newer than all known ones, otherwise ""."""
    if minor <= max(GATES):
        return ""
    return (
        f"Kubernetes 1.{minor} is newer than this release knows, and is treated as "
        f"1.{max(GATES)}; update dragoman"
    )


@dataclass(frozen=True, slots=True)
class Server:
    """The Kubernetes minor version of an API server, and the feature gates that are set on it."""

    minor: int = DEFAULT_MINOR
    gates: Mapping[str, bool] = field(default_factory=lambda: MappingProxyType({}))

    def has(self, gate: str) -> bool:
        """Returns whether a feature gate is on. If ``gate`` is ``A + B``, both gates must be on.

        A gate that this Kubernetes version does not have yet counts as off. A gate that it no
        longer has counts as on.
        """
        known = GATES[self.minor]
        return all(
            self.gates.get(one, known[one])
            if one in known
            else any(one in GATES[minor] for minor in GATES if minor < self.minor)
            for one in gate.split(" + ")
        )

    def api_versions(self, kind: str) -> list[str]:
        """Returns the versions in which the server can serve a kind, newest first."""
        return API_VERSIONS[self.minor].get(kind, [])


def server(version: str, gates: Mapping[str, bool] | None = None) -> Server:
    """Returns the API server of a Kubernetes version such as ``1.37``, with these feature gates.

    A newer version is treated as the newest known one. Raises InvalidValue if the version or a
    feature gate is not supported.
    """
    parts = version.removeprefix("v").split(".")
    known = ", ".join(f"1.{minor}" for minor in GATES)
    minor = int(parts[1]) if re.fullmatch(r"1\.[0-9]{1,4}", ".".join(parts[:2])) else 0
    if minor < min(GATES):
        raise InvalidValue(f"Kubernetes version {version!r} is not supported; use one of: {known}")
    minor = nearest(minor)
    for gate, on in (gates or {}).items():
        if GATE_STATES[minor].get(gate) == "locked" and not on:
            raise InvalidValue(f"feature gate {gate!r} cannot be off in Kubernetes 1.{minor}")
        if gate not in GATES[minor]:
            raise InvalidValue(
                f"Kubernetes 1.{minor} has no feature gate {gate!r} for resource.k8s.io; "
                f"use one of: {', '.join(GATES[minor])}"
            )
    return Server(minor, dict(gates or {}))
