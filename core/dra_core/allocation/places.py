"""Searches the nodes on which a pod can run for one that has the requested devices."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from dra_core.allocation import gates
from dra_core.allocation.devices import Devices, PublishedDevice
from dra_core.allocation.node_resources import shortage
from dra_core.allocation.nodes import Amounts
from dra_core.allocation.reasons import Code, Reason, SelectorFailed, Unschedulable
from dra_core.allocation.search import SearchStopped, search
from dra_core.model.claims import Claim
from dra_core.model.objects import empty_map
from dra_core.model.requests import DeviceClass
from dra_core.wire import JSON

#: How many nodes are searched at most, and after how many searches that were stopped no more.
_NODES_MAX: Final = 5000
_STOPPED_MAX: Final = 3


@dataclass(frozen=True, slots=True)
class Places:
    """The nodes on which a pod can run, and the devices and DeviceClasses of the cluster.

    ``refused`` maps the name of each remaining node to the reason why the pod cannot run there.
    ``used`` has the total resource requests of the pods on each node.
    """

    devices: Devices
    classes: Mapping[str, DeviceClass]
    nodes: Mapping[str, JSON]
    refused: Mapping[str, str]
    pod: JSON | None = None
    used: Mapping[str, Amounts] = empty_map()

    def of(self, published: PublishedDevice) -> Iterator[JSON]:
        """Yields the nodes on which the pod can use the device."""
        name = published.node_selection[0]
        nodes = self.nodes.values() if not name else filter(None, [self.nodes.get(name)])
        yield from (node for node in nodes if published.is_available_on(node))

    def reason_against(self, published: PublishedDevice) -> Reason | None:
        if next(self.of(published), None):
            return None
        name = published.node_selection[0]
        if not name:
            text = "available only on nodes where the pod cannot run"
            return Reason(Code.NODE, text, text)
        why = self.refused.get(name, "the node does not exist")
        text = f"the pod cannot run there: {why}; on"
        return Reason(Code.NODE, "on other nodes", text, name, {"reason": why})

    def find_node(self, claims: Sequence[Claim], nodes: Iterable[JSON]) -> Result:
        stopped, error, short = 0, "", ""
        for searched, node in enumerate(nodes):
            if stopped == _STOPPED_MAX or searched == _NODES_MAX:
                return Result(complete=False, error=error)
            try:
                found = search(claims, self.classes, self.devices.pools_for(node), self.devices)
            except SearchStopped:
                stopped += 1
            except SelectorFailed as failure:
                return Result(error=str(failure), failed=True)
            except Unschedulable as reason:
                error = str(reason)
            else:
                name = node["metadata"]["name"]
                lack = shortage(self.pod, node, self.used.get(name, Counter()), found)
                if not lack or gates.NODE_ALLOCATABLE in self.devices.gates_off:
                    return Result(name)
                short = short or lack
        return Result(complete=not stopped, error=error, short=short)


@dataclass(frozen=True, slots=True)
class Result:
    """The result of searching for a node that has devices for a pod's claims.

    ``node`` is empty if no node was found. ``complete`` is False if the search stopped at a limit.
    ``error`` says why the last node was rejected. ``failed`` is True if a selector error aborted
    the search. ``short`` is a message about a node that has the devices, but not enough cpu, memory
    or hugepages.
    """

    node: str = ""
    complete: bool = True
    error: str = ""
    failed: bool = False
    short: str = ""
