"""Keeps the condition DeviceNeedsReboot on the nodes whose repairs ask for it, across policies.

Node remediation acts on the condition. The operator reboots nothing.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import structlog

from dra_core import times
from dra_core.control.repair import Policy
from dra_core.control.repair_progress import Repair
from dra_core.control.repair_states import Phase, Reason
from dra_core.wire import JSON
from dra_core.wire.metadata import next_condition
from dra_core.wire.pods import has_condition
from dra_operator.cache.custom_objects import CustomObject, policies_of
from dra_operator.repair.dependencies import Dependencies
from dra_operator.repair.nodes import NodeState
from dra_service.kube.events import truncate

_log = structlog.get_logger(__name__)

CONDITION: Final = "DeviceNeedsReboot"


def needs_reboot(repair: Repair) -> bool:
    return repair.is_out and repair.phase is Phase.FAILED and repair.reason is Reason.NEEDS_REBOOT


def requests(policies: Iterable[Policy]) -> dict[str, list[Repair]]:
    """Returns the repairs that ask for a reboot of each node, the longest waiting first."""
    asking = [
        repair
        for policy in policies
        if policy.is_active
        for repair in policy.repairs
        if needs_reboot(repair) and repair.reboot.boot_id
        if not policy.mass_fault.concerns(repair.device.driver)
    ]
    by_node: dict[str, list[Repair]] = {}
    for repair in sorted(asking, key=lambda repair: repair.since):
        by_node.setdefault(repair.node, []).append(repair)
    return by_node


class RebootRequests:
    """Serves one term as the leader."""

    def __init__(self, dependencies: Dependencies) -> None:
        self._dependencies = dependencies
        self._client = dependencies.client
        #: The nodes that may have the condition. None until all were listed.
        self._flagged: set[str] | None = None

    def reconcile(self) -> None:
        """Raises ApiError."""
        limit = self._dependencies.settings.max_rebooting_nodes
        if limit is None:
            return
        if self._flagged is None:
            nodes = self._client.all_nodes()
            self._flagged = {n["metadata"]["name"] for n in nodes if has_condition(n, CONDITION)}
        flagged = self._flagged
        with self._dependencies.store.lock:
            stored = self._dependencies.store.policies.all()
        if not flagged and not requests(policies_of(stored)):
            return
        wanted = requests(policies_of(map(CustomObject.of, self._client.policies())))
        for name in dict.fromkeys([*sorted(flagged), *wanted]):
            if name in flagged or len(flagged) < limit:
                flagged.add(name)  # also if the answer to the write is lost
                if not self._update(name, wanted.get(name, ())):
                    flagged.discard(name)

    def _update(self, name: str, repairs: Iterable[Repair]) -> bool:
        """Returns whether the node has the condition now."""
        node = self._client.node(name)
        if node is None:
            return False
        repair = next(
            (item for item in repairs if item.reboot.boot_id == NodeState.of(node).boot_id), None
        )
        is_wanted = repair is not None
        if is_wanted != has_condition(node, CONDITION):
            self._write(node, repair)
        return is_wanted

    def _write(self, node: JSON, repair: Repair | None) -> None:
        now = self._dependencies.clock.now()
        message = "no repair asks for a reboot"
        if repair:
            message = truncate(f"DeviceRepair {repair.name} of {repair.title}: {repair.fault.text}")
        reason = "ResetCannotCure" if repair else "NoRebootNeeded"
        condition = next_condition(
            {}, CONDITION, now, is_true=repair is not None, reason=reason, message=message
        )
        self._client.set_node_condition(node, condition | {"lastHeartbeatTime": times.text(now)})
        name = node["metadata"]["name"]
        _log.info("node condition changed", node=name, status=condition["status"], reason=message)
