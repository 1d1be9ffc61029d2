"""The check of ``dra doctor`` for nodes with a device that only a reboot brings back."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import View
from dra_core.errors import listed
from dra_core.repair.repair_states import REBOOT_CONDITION
from dra_core.wire.pods import condition_of, has_condition

#: NVIDIA's driver sets it for a GPU that has fallen off the bus.
LOST_TAINT: Final = "gpu.nvidia.com/gpu-lost"


def needed(view: View) -> Iterator[Finding]:
    """Reports nodes that have the reboot condition, or a GPU that is tainted as lost."""
    lost = defaultdict(list)
    for published in view.devices():
        if any(taint.key == LOST_TAINT for taint in published.device.taints):
            lost[published.slice.node_name or published.id.pool].append(published.id.device)
    causes = {
        node: f"a GPU is lost, and the taint {LOST_TAINT} is on {listed(devices)}"
        for node, devices in lost.items()
    }
    for (_, name), node in view.cluster.objects.get("Node", {}).items():
        if has_condition(node, REBOOT_CONDITION):
            message = condition_of(node, REBOOT_CONDITION).get("message")
            causes[name] = f"has the condition {REBOOT_CONDITION}: {message}"
    for name, text in causes.items():
        yield Finding(Code.NEEDS_REBOOT, f"Node {name}", text)
