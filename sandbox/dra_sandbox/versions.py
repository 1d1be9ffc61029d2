"""The Kubernetes versions and feature gates that a sandbox can run."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from dra_core.errors import InvalidValue, shorten
from dra_core.schema import servers

#: With these on, the sandbox would place pods otherwise than Kubernetes does.
_NOT_MODELLED: Final = (
    "DRAExtendedResourceCapacity",
    "DRAPreemption",
    "DRASharedConsumableCapacity",
)


def sandbox_server(version: str, feature_gates: Mapping[str, bool] | None) -> servers.Server:
    """Returns the server that a sandbox imitates. Raises InvalidValue if it cannot."""
    if version not in servers.SANDBOX_VERSIONS:
        raise InvalidValue(
            f"the sandbox cannot run Kubernetes version {shorten(str(version))}; "
            f"use one of the strings {', '.join(servers.SANDBOX_VERSIONS)}"
        )
    server = servers.server(version, feature_gates)
    refused = [gate for gate in _NOT_MODELLED if server.has(gate)]
    if refused:
        raise InvalidValue(
            f"the sandbox does not model the feature gate {' or '.join(refused)}; "
            "leave it off, or test on a real cluster"
        )
    return server
