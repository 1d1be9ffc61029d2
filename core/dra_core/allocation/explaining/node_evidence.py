"""Tells a node that should have a kind of device from one that never had any.

Kubernetes does not know the hardware of a node whose driver is silent. So a node is compared with
its peers: those that share a label with it, or another device that the pod needs.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from dra_core.allocation.placement.neighbours import labels_of
from dra_core.allocation.placement.nodes import has_affinity
from dra_core.wire import JSON

_INSTANCE_TYPE: Final = "node.kubernetes.io/instance-type"
#: These give all nodes their own name as the instance type.
_DISTRIBUTIONS: Final = ("k3s", "rke2")
#: Keys of labels that nodes with and without devices have alike: system, place and role.
_GENERAL: Final = re.compile(
    r"kubernetes\.io/(os|arch)$|^topology\.|^failure-domain\.|(^|[./_-])roles?($|[./_-])"
)
#: Values that name a role, under any key.
_ROLES: Final = ("worker", "agent", "master", "control-plane")
#: Keys of which Kubernetes and its add-ons give a node dozens, such as the flags of its processor.
#: Not those for its cards and its node group.
_OF_KUBERNETES: Final = re.compile(r"(^|\.)(kubernetes|k8s|x-k8s)\.io/(?!pci-|usb-|instancegroup)")
#: Words in the names of devices and resources that any Linux machine has.
_ON_ANY_NODE: Final = frozenset({"fuse", "tun", "kvm", "vhost", "cpu", "memory"})
#: Words in the name of a class that say nothing of its hardware.
_FILLERS: Final = frozenset(
    {"com", "io", "org", "net", "example", "k8s", "kubernetes", "x", "default", "host"}
)


class Evidence:
    """For the devices that ``pod`` needs of some classes, which the nodes ``having`` publish.

    ``companions`` has the nodes of each other class or extended resource that the pod needs.
    """

    def __init__(
        self,
        pod: JSON,
        nodes: Mapping[str, JSON],
        class_names: Collection[str],
        having: Collection[str],
        companions: Mapping[str, Collection[str]],
    ) -> None:
        publishers = [nodes[name] for name in having if name in nodes]
        self._total = len(nodes)
        self._of_all = _count_labels(nodes.values())
        self._of_publishers = _count_labels(publishers)
        self._selected = set(_selected_keys(pod))
        self._hardware = {"accelerator"}.union(*map(_words, class_names)) - _FILLERS
        self._shuns_publishers = not any(_is_selected(pod, node) for node in publishers)
        self._with_companion: set[str] = set()
        for name, peers in companions.items():
            both = sum(peer in having for peer in peers)
            # If no node has both, no device that becomes free would help.
            if _ON_ANY_NODE.isdisjoint(_words(name)) and (not both or _is_most(both, len(peers))):
                self._with_companion.update(peers)

    def should_have(self, node: JSON) -> bool:
        """``node`` publishes no such device."""
        if node["metadata"]["name"] in self._with_companion:
            return True
        return any(self._is_evidence(key, value, node) for key, value in labels_of(node).items())

    def _is_evidence(self, key: str, value: str, node: JSON) -> bool:
        if _GENERAL.search(key) or value in _DISTRIBUTIONS or value in _ROLES:
            return False
        if key in self._selected and self._shuns_publishers:
            return True  # the pod's author expects the device there
        if not _is_most(self._of_publishers[key, value], self._of_all[key, value]):
            return False
        if key == _INSTANCE_TYPE or key in self._selected:
            return True
        if self._hardware & _words(f"{key} {value}"):
            return True
        # Where most nodes have devices, so have most of those with a label of the whole cluster.
        is_everywhere = self._of_all[key, value] == self._total
        return not (is_everywhere or _OF_KUBERNETES.search(key) or self._is_other_machine(node))

    def _is_other_machine(self, node: JSON) -> bool:
        kind = labels_of(node).get(_INSTANCE_TYPE)
        return kind is not None and not self._of_publishers[_INSTANCE_TYPE, kind]


def _is_most(publishing: int, peers: int) -> bool:
    """``peers`` includes the node in question."""
    return 2 * publishing > peers - 1


def _count_labels(nodes: Collection[JSON]) -> Counter[tuple[str, str]]:
    return Counter(label for node in nodes for label in labels_of(node).items())


def _words(text: str) -> set[str]:
    return set(re.findall("[a-z0-9]+", text.lower()))


def _selected_keys(pod: JSON) -> Iterator[str]:
    yield from pod["spec"].get("nodeSelector") or ()
    affinity = (pod["spec"].get("affinity") or {}).get("nodeAffinity") or {}
    required = affinity.get("requiredDuringSchedulingIgnoredDuringExecution") or {}
    for term in required.get("nodeSelectorTerms") or ():
        for item in term.get("matchExpressions") or ():
            if item.get("operator") in ("In", "Exists"):
                yield item.get("key", "")


def _is_selected(pod: JSON, node: JSON) -> bool:
    wanted = pod["spec"].get("nodeSelector") or {}
    return wanted.items() <= labels_of(node).items() and has_affinity(pod, node)
