"""Tells a node that should have a kind of device from one that never had any.

Kubernetes does not know the hardware of a node whose driver is silent. So a node is compared with
its peers: those that share a label with it, or another device that the pod needs.

A *publisher* is a node that publishes the requested kind of device.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from dra_core.allocation.placement.inter_pod_rules import labels_of
from dra_core.allocation.placement.node_problems import plugin_resources
from dra_core.allocation.placement.nodes import has_affinity, offered
from dra_core.wire import JSON

_INSTANCE_TYPE: Final = "node.kubernetes.io/instance-type"
#: These distributions set their own name as the instance type of every node.
_DISTRIBUTIONS: Final = ("k3s", "rke2")
#: Label keys that say nothing about devices: operating system, architecture and location.
_GENERAL: Final = re.compile(r"kubernetes\.io/(os|arch)$|^topology\.|^failure-domain\.")
_ROLE_KEY: Final = re.compile(r"(^|[./_-])roles?($|[./_-])")
#: Values that name a role, under any key.
_ROLES: Final = ("worker", "agent", "master", "control-plane")
#: Keys such as eks.amazonaws.com/nodegroup and cloud.google.com/gke-nodepool.
_NODE_GROUP: Final = re.compile(
    r"(?i)(pool|(^|/|node|instance|worker)[_-]?group|machine-?(set|deployment))([._-]?(name|id))?$"
)
#: Keys with which admins set nodes aside for a kind of work, as in workload=training.
_PURPOSE: Final = re.compile(r"(?i)(^|/)(workload([_-]?type)?|node[_-]?type|dedicated|purpose)$")
#: Matches the labels with which Node Feature Discovery reports PCI and USB devices.
_CARD: Final = re.compile(r"/(pci|usb)-")
#: Words in keys whose values name something else, as in cluster=gpu-lab or cpu-vendor=amd.
_OTHER_SUBJECTS: Final = frozenset({"cluster", "rack", "cpu"})
_ACCELERATORS: Final = frozenset({"gpu", "tpu", "npu"})
_VENDORS: Final = frozenset({"nvidia", "amd", "intel"})
#: A word such as "gpunode", or the name of a common model.
_GPU_WORD: Final = re.compile(r".*gpu.*|(a|b|h|v|gb|gh|mi)\d00x?|a10g?|t4|l4|l40s?|rtx\d*")
_NEGATIONS: Final = ("false", "no", "none", "disabled")
#: Words in the names of devices and resources that any Linux machine has.
_ON_ANY_NODE: Final = frozenset({"fuse", "tun", "kvm", "vhost", "cpu", "memory"})
#: Words in the name of a class that say nothing of its hardware.
_FILLERS: Final = frozenset(
    {"com", "io", "org", "net", "example", "k8s", "kubernetes", "x", "default", "host"}
    | {"compute", "domain", "node", "device"}
)


class Evidence:
    """Guesses from labels and other devices whether a node should have a pod's devices.

    ``having`` names the nodes that publish such devices.

    ``companions`` has the nodes of each other class or extended resource that the pod needs.
    """

    def __init__(
        self,
        pod: JSON,
        nodes: Mapping[str, JSON],
        class_names: Collection[str],
        having: Collection[str],
        companions: Mapping[str, Collection[str]],
        *,
        drivers: Collection[str],
    ) -> None:
        publishers = [nodes[name] for name in having if name in nodes]
        self._node_count = len(nodes)
        self._label_counts = _count_labels(nodes.values())
        self._publisher_label_counts = _count_labels(publishers)
        self._required_keys = set(_selected_keys(pod))
        #: The words in the class names, such as "gpu" and "nvidia". ``_kinds`` omits the vendor.
        self._hardware_words = {"accelerator"}.union(*map(_words, class_names)) - _FILLERS
        self._drivers = drivers
        self._kinds = _kinds(class_names, drivers)
        self._vendors = _VENDORS & _words(" ".join([*class_names, *drivers]))
        self._selects_no_publisher = not any(_is_selected(pod, node) for node in publishers)
        #: The nodes that should have the device because they have another that the pod needs.
        self._with_companion: set[str] = set()
        for name, peers in companions.items():
            with_both = sum(peer in having for peer in peers)
            # Nodes with the pod's other device should have this one too if most of them do. They
            # also count if none does, because waiting for a free device cannot help then.
            if _ON_ANY_NODE.isdisjoint(_words(name)) and (
                not with_both or _is_most(with_both, len(peers))
            ):
                self._with_companion.update(peers)

    def should_have(self, node: JSON, *, has_driver: bool) -> bool:
        """Returns whether a node that publishes no such device probably should.

        ``has_driver`` means that the driver publishes other devices there. These explain a label
        such as gpu=true, which is then no evidence.
        """
        if node["metadata"]["name"] in self._with_companion:
            return True
        for key, value in labels_of(node).items():
            if _GENERAL.search(key) or value in _DISTRIBUTIONS or value in _ROLES:
                continue
            if not has_driver and self._promises_hardware(key, value, node):
                return True
            if not _ROLE_KEY.search(key) and self._marks_peers(key, value, node):
                return True
        return False

    def _promises_hardware(self, key: str, value: str, node: JSON) -> bool:
        """Returns whether a label says that the node has the hardware.

        One publisher with such a label can be enough: a driver may fail on most nodes.
        """
        if not self._publisher_label_counts[key, value] or value.lower() in _NEGATIONS:
            return False
        if self._kinds & _words(key) and not _CARD.search(key):
            return self._do_most_publish(key, value) or not self._needs_no_driver(node)
        if _OTHER_SUBJECTS & _words(key.rpartition("/")[2]):
            return False
        if self._do_most_publish(key, value):
            return self._mentions_hardware(key, value) or self._hints_at_gpu(key, value, node)
        return self._is_one_publisher_enough(key, value, node)

    def _is_one_publisher_enough(self, key: str, value: str, node: JSON) -> bool:
        """Returns whether a label is evidence although few nodes with it publish devices."""
        if self._is_other_machine(node):
            return False
        if self._is_everywhere(key, value) and key not in self._required_keys:
            return False
        # The nodes of a node pool are taken to be alike if they have a real instance type.
        is_uniform_group = _NODE_GROUP.search(key) and _has_instance_type(node)
        if is_uniform_group or self._kinds & _words(value):
            return not self._needs_no_driver(node)
        return False

    def _needs_no_driver(self, node: JSON) -> bool:
        """Returns whether a device plugin serves the node's hardware, or it is another vendor's."""
        if any(plugin_resources(node, driver) for driver in self._drivers):
            return True
        for resource in (node.get("status") or {}).get("allocatable") or ():
            if "/" in resource and self._kinds & _words(resource) and offered(node, resource):
                return True
        vendors: set[str] = set()
        for key, value in labels_of(node).items():
            if self._kinds & _words(key):
                vendors |= _VENDORS & _words(f"{key} {value}")
        return bool(vendors and self._vendors) and vendors.isdisjoint(self._vendors)

    def _mentions_hardware(self, key: str, value: str) -> bool:
        """Returns whether a label has a word from the name of the DeviceClass.

        The vendor's domain alone is not enough: it is on a cloud's or a company's labels too.
        """
        domain, _, name = key.rpartition("/")
        if self._hardware_words & _words(f"{name} {value}"):
            return True
        return bool(
            self._hardware_words & _words(domain) and {"present", *_ACCELERATORS} & _words(name)
        )

    def _hints_at_gpu(self, key: str, value: str, node: JSON) -> bool:
        """Returns whether a GPU is requested, and the label has a word such as "gpu" or "a100"."""
        if self._is_everywhere(key, value) or self._is_other_machine(node):
            return False
        return "gpu" in self._kinds and any(map(_GPU_WORD.fullmatch, _words(f"{key} {value}")))

    def _marks_peers(self, key: str, value: str, node: JSON) -> bool:
        """Returns whether nodes with this label are meant to be alike, and to have the device."""
        if key in self._required_keys and self._selects_no_publisher:
            return True  # the pod's author expects the device there
        if not self._do_most_publish(key, value) or self._is_other_machine(node):
            return False
        if key == _INSTANCE_TYPE or key in self._required_keys:
            return True
        # A label that every node has does not identify a group of nodes.
        if self._is_everywhere(key, value):
            return False
        return bool(_NODE_GROUP.search(key) or _PURPOSE.search(key) or _CARD.search(key))

    def _do_most_publish(self, key: str, value: str) -> bool:
        return _is_most(self._publisher_label_counts[key, value], self._label_counts[key, value])

    def _is_everywhere(self, key: str, value: str) -> bool:
        return self._label_counts[key, value] == self._node_count

    def _is_other_machine(self, node: JSON) -> bool:
        """Returns whether the node has an instance type that no publisher has."""
        instance_type = labels_of(node).get(_INSTANCE_TYPE)
        return (
            instance_type is not None
            and not self._publisher_label_counts[_INSTANCE_TYPE, instance_type]
        )


def _kinds(class_names: Collection[str], drivers: Collection[str]) -> set[str]:
    """Returns the words for the hardware, without the vendor: "gpu" for gpu.nvidia.com."""
    words = _words(" ".join(name.partition(".")[0] for name in class_names)) - _FILLERS
    accelerators = _ACCELERATORS & words.union(*map(_words, drivers))
    if not accelerators:
        return words
    # The other words of a class such as high-memory-gpu are in unrelated labels, too.
    return {"accelerator", *accelerators, *filter(_GPU_WORD.fullmatch, words)}


def _has_instance_type(node: JSON) -> bool:
    return labels_of(node).get(_INSTANCE_TYPE) not in (None, *_DISTRIBUTIONS)


def _is_most(publishing: int, peers: int) -> bool:
    """Returns whether most of a node's peers publish. ``peers`` counts the node itself, too."""
    return 2 * publishing > peers - 1


def _count_labels(nodes: Collection[JSON]) -> Counter[tuple[str, str]]:
    return Counter(label for node in nodes for label in labels_of(node).items())


def _words(text: str) -> set[str]:
    return set(re.findall("[a-z0-9]+", text.lower()))


def _selected_keys(pod: JSON) -> Iterator[str]:
    """Yields the keys of the node labels that the pod requires."""
    yield from pod["spec"].get("nodeSelector") or ()
    affinity = (pod["spec"].get("affinity") or {}).get("nodeAffinity") or {}
    required = affinity.get("requiredDuringSchedulingIgnoredDuringExecution") or {}
    for term in required.get("nodeSelectorTerms") or ():
        for requirement in term.get("matchExpressions") or ():
            if requirement.get("operator") in ("In", "Exists"):
                yield requirement.get("key", "")


def _is_selected(pod: JSON, node: JSON) -> bool:
    wanted = pod["spec"].get("nodeSelector") or {}
    return wanted.items() <= labels_of(node).items() and has_affinity(pod, node)
