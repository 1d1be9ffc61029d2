"""Knows whether the nodes of repairs and latches exist, and their boot IDs."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from dra_core.errors import ApiForbidden
from dra_operator.process.interfaces import Clock
from dra_operator.repair.client import RepairClient

#: Seconds for which an answer holds at least. With more nodes it holds longer, so that they
#: cause about one request a second.
_RECHECK: Final = 3
#: Seconds after which a node is forgotten that nobody has asked for.
_FORGET: Final = 900


class NodeState(NamedTuple):
    #: None if that is unknown.
    exists: bool | None = None
    boot_id: str = ""


class Nodes:
    """The operator does not watch nodes. Methods raise ApiError."""

    def __init__(self, client: RepairClient, clock: Clock) -> None:
        self._client = client
        self._clock = clock
        #: With the monotonic time of the request.
        self._known: dict[str, tuple[float, NodeState]] = {}
        self.is_forbidden = False

    def state(self, name: str) -> NodeState:
        if name in self._known:
            read_at, state = self._known[name]
            if self._clock.monotonic() < read_at + max(_RECHECK, len(self._known)):
                return state
        return self.read(name)

    def read(self, name: str) -> NodeState:
        """For a boot ID that is stored: an outdated one would look like a reboot."""
        if not name:
            return NodeState()
        try:
            node = self._client.node(name)
            state = NodeState(exists=node is not None, boot_id=boot_id(node or {}))
        except ApiForbidden:
            state = NodeState()
        self.is_forbidden = state.exists is None
        now = self._clock.monotonic()
        self._known = {key: item for key, item in self._known.items() if now < item[0] + _FORGET}
        self._known[name] = now, state
        return state


def boot_id(node: Mapping[str, Any]) -> str:
    return str(node.get("status", {}).get("nodeInfo", {}).get("bootID", ""))
