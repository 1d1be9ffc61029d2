"""Writes the condition DeviceNeedsReboot as :mod:`~dra_operator.repair.reboot_queue` decides.

Node remediation acts on the condition. The operator reboots nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime

import structlog

from dra_core import times
from dra_core.errors import ApiConflict, ApiError, ApiForbidden, ApiNotFound
from dra_core.repair.repair_policy import Policy
from dra_core.repair.repair_states import REBOOT_CONDITION
from dra_core.wire.metadata import next_condition
from dra_operator.cache.custom_objects import CustomObject, policies_of
from dra_operator.repair import reboot_queue
from dra_operator.repair.dependencies import Dependencies
from dra_operator.repair.nodes import NodeState, Polled
from dra_operator.repair.reboot_queue import ConditionChange, RebootQueue, RequestState, state_of
from dra_service.kube.events import truncate

_log = structlog.get_logger(__name__)


class RebootRequests:
    """Maintains the nodes' reboot conditions during one term as leader. Methods raise ApiError."""

    def __init__(self, dependencies: Dependencies) -> None:
        self._dependencies = dependencies
        self._client = dependencies.client
        self._nodes = Polled(self._read_node, dependencies.clock)
        self._has_listed = False
        #: The nodes whose condition may be unsettled.
        self._unsettled: set[str] = set()
        self._refused_at: dict[str, datetime] = {}
        self.line = RebootQueue()

    def reconcile(self) -> None:
        """Decide from cached data. If a condition must change, decide afresh and write it."""
        limit = self._dependencies.settings.max_rebooting_nodes
        if limit is None:
            return
        if not self._has_listed:
            for node in self._client.all_nodes():
                self._track(node["metadata"]["name"], NodeState.of(node))
            self._has_listed = True
        with self._dependencies.store.lock:
            stored = self._dependencies.store.policies.all()
        nodes, queue = self._decide(policies_of(stored), self._recent_node, limit)
        if queue.changes:
            nodes, queue = self._decide(self._read_policies(), self._nodes.fresh, limit)
        self._apply(queue.changes, nodes, limit)
        self.line = queue

    def _decide(
        self, policies: Sequence[Policy], read: Callable[[str], NodeState], limit: int
    ) -> tuple[Mapping[str, NodeState], RebootQueue]:
        names = self._unsettled | {wish.repair.node for wish in reboot_queue.wishes(policies)}
        nodes = {name: read(name) for name in sorted(names)}
        self._refused_at = {name: at for name, at in self._refused_at.items() if name in names}
        now = self._dependencies.clock.now()
        return nodes, reboot_queue.decide(policies, nodes, self._refused_at, limit, now)

    def _read_policies(self) -> list[Policy]:
        try:
            return policies_of(map(CustomObject.of, self._client.policies()))
        except (ApiForbidden, ApiNotFound):
            return []  # a policy that cannot be read is paused

    def _read_node(self, name: str) -> NodeState:
        node = self._client.node(name)
        state = NodeState(exists=False) if node is None else NodeState.of(node)
        self._track(name, state)
        return state

    def _recent_node(self, name: str) -> NodeState:
        """Returns a node from the cache, but reads it again while it is asked to reboot.

        A request that outlasted its reboot could cause a second one.
        """
        last = self._nodes.last(name)
        if last and state_of(last) is RequestState.ASKED:
            return self._nodes.fresh(name)
        return self._nodes.recent(name)

    def _track(self, name: str, node: NodeState) -> None:
        if state_of(node) is RequestState.SETTLED:
            self._unsettled.discard(name)
        else:
            self._unsettled.add(name)

    def _apply(
        self, changes: Sequence[ConditionChange], nodes: Mapping[str, NodeState], limit: int
    ) -> None:
        """Write the conditions, and raise the first error afterwards.

        A request whose write has failed counts towards the limit, because it may have been stored.
        """
        asked = {name for name, node in nodes.items() if state_of(node) is RequestState.ASKED}
        errors = []
        for change in changes:
            is_request = change.state is RequestState.ASKED
            if not self._dependencies.may_write() or (is_request and len(asked) >= limit):
                continue
            if is_request:
                asked.add(change.node)
            try:
                self._write(change, nodes[change.node])
            except ApiError as error:
                errors.append(error)
                if not isinstance(error, ApiConflict):
                    self._refused_at[change.node] = self._dependencies.clock.now()
                continue
            if not is_request:
                asked.discard(change.node)
        if errors:
            raise errors[0]

    def _write(self, change: ConditionChange, node: NodeState) -> None:
        self._unsettled.add(change.node)  # first, since a write that raises may still be stored
        self._nodes.forget(change.node)
        now = self._dependencies.clock.now()
        message = truncate(change.message)
        condition = next_condition(
            {"conditions": filter(None, [node.reboot_condition])},
            REBOOT_CONDITION,
            now,
            is_true=change.state is RequestState.ASKED,
            reason=change.state.value,
            message=message,
        )
        condition["lastHeartbeatTime"] = times.text(now)
        self._client.set_node_condition(change.node, node.resource_version, condition)
        status = condition["status"]
        _log.info("node condition changed", node=change.node, status=status, reason=message)
