"""Profile ``ports``: simulated network ports, which belong to no node.

An instance with ``--no-node`` publishes the ports: in one pool for all nodes, or in one pool for
each zone. Instances on nodes only prepare claims.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar, Final

from dra_driver import api
from dra_driver.profiles import simulation

_COUNT_MAX: Final = 10_000
_ZONE: Final = "topology.kubernetes.io/zone"


def _zones(text: str) -> tuple[str, ...]:
    zones = tuple(text.split(",")) if text else ()
    for zone in zones:
        api.check_dns_label("zone", zone)
    if len(set(zones)) != len(zones):
        raise ValueError("expected each zone only once")
    return zones


_COUNT: Final = api.Option(
    "count",
    "8",
    f"Simulate this many ports in each pool, from 0 to {_COUNT_MAX}.",
    simulation.number(_COUNT_MAX),
)
_ZONES: Final = api.Option(
    "zones",
    "",
    f"Publish a pool for each of these comma-separated values of {_ZONE}. By default, one "
    "pool serves all nodes.",
    _zones,
)


class PortsProfile:
    """Publishes simulated ports in the pool ``network``, or in one pool for each zone."""

    SUMMARY: ClassVar[str] = "simulated network ports, published with --no-node"
    DRIVER_NAME: ClassVar[str] = "ports.example.com"
    SERIALIZE_CALLS: ClassVar[bool] = False
    OPTIONS: ClassVar[Sequence[api.Option]] = (
        _COUNT,
        _ZONES,
    )

    def __init__(self, context: api.Context) -> None:
        self._context = context

    def pools(self) -> Sequence[api.Pool]:
        """Returns the ports if this instance runs with ``--no-node``, and otherwise nothing."""
        if self._context.node is not None:
            return []
        ports = tuple(
            api.Device(api.DeviceName(f"port-{n}"), {"index": n})
            for n in range(self._context.option(_COUNT))
        )
        zones = self._context.option(_ZONES)
        if not zones:
            return [api.Pool(api.PoolName("network"), ports, nodes=api.Nodes.ALL)]
        return [
            api.Pool(api.PoolName(f"network-{zone}"), ports, nodes=_nodes_of(zone))
            for zone in zones
        ]

    def prepare(
        self, claim: api.Claim, results: Sequence[api.AllocationResult]
    ) -> Sequence[api.ContainerEdits]:
        return [self._edits(result) for result in results]

    def unprepare(self, claim: api.ClaimReference) -> None:
        """Does nothing, because ``prepare`` changes no device."""

    def _edits(self, result: api.AllocationResult) -> api.ContainerEdits:
        prefix, _, digits = result.device.partition("-")
        if prefix != "port" or not (digits.isascii() and digits.isdigit()):
            raise api.UnknownDevice(
                f"pool {result.pool!r} has no device {result.device!r} (devices are named "
                "port-<index>); delete the pod to get another device allocated "
                "(with a named claim, stop all workloads that use it)"
            )
        return api.ContainerEdits(env={f"NETWORK_PORT_{digits}": f"{result.pool}/{result.device}"})


def _nodes_of(zone: str) -> api.NodeSelector:
    term = api.NodeSelectorTerm((api.NodeSelectorRequirement(_ZONE, "In", (zone,)),))
    return api.NodeSelector((term,))
