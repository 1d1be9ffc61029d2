"""The check of ``dra doctor`` for nodes that have lost a card. Drivers just stop publishing it."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Final

from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import View
from dra_core.cluster.device_models import model_of
from dra_core.cluster.rejections import offering_nodes
from dra_core.errors import counted
from dra_core.pools.cards import cards

_INSTANCE_TYPE: Final = "node.kubernetes.io/instance-type"


def fewer_than_equals(view: View) -> Iterator[Finding]:
    """Reports nodes with fewer cards than is usual for their driver, model and instance type."""
    counts: defaultdict[tuple[str, str, str], Counter[str]] = defaultdict(Counter)
    offering = offering_nodes(view.cluster)
    for driver, model, node in _cards(view):
        if (driver, node) not in offering:  # the driver publishes only the cards in use
            continue
        node_object = view.cluster.find("Node", "default", node) or {}
        labels = (node_object.get("metadata") or {}).get("labels") or {}
        counts[driver, model, labels.get(_INSTANCE_TYPE, "")][node] += 1
    for (driver, model, instance_type), nodes in sorted(counts.items()):
        # The most frequent number of cards is the usual one. In a tie, the higher number wins.
        frequencies = Counter(nodes.values())
        peer_count, usual = max((frequency, count) for count, frequency in frequencies.items())
        of_type = f" of type {instance_type}" if instance_type else ""
        for node in sorted(node for node, count in nodes.items() if count < usual):
            text = (
                f"publishes {counted(nodes[node], 'card')} of model {model} through {driver}, but "
                f"{counted(peer_count, 'other node')}{of_type} "
                f"{'has' if peer_count == 1 else 'have'} {usual}"
            )
            yield Finding(Code.CARDS_MISSING, f"Node {node}", text)


def _cards(view: View) -> Iterator[tuple[str, str, str]]:
    """Yields driver, model and node of each card that has a model, and a UUID or an address.

    Other devices, such as those on USB, differ from node to node. Incomplete pools have their own
    finding.
    """
    pools = [pool for pool in view.cluster.devices.pools() if pool.devices]
    # Finding cards takes long, and is needless if all nodes of a driver publish the same names.
    layouts: defaultdict[tuple[str, str | None], list[str]] = defaultdict(list)
    for pool in pools:
        layouts[pool.id[0], pool.devices[0].slice.node_name] += (d.id.device for d in pool.devices)
    distinct_layouts = {(driver, tuple(sorted(names))) for (driver, _), names in layouts.items()}
    layout_counts = Counter(driver for driver, _ in distinct_layouts)
    for pool in pools:
        driver, _ = pool.id
        if layout_counts[driver] <= 1 or pool.problems:
            continue
        devices = {device.id: device for device in pool.devices}
        card_by_device = cards({name: device.traits for name, device in devices.items()})
        for card in set(card_by_device.values()):
            largest = max((devices[name] for name in sorted(card.devices)), key=lambda d: d.size)
            if not card.node or not (card.uuids or card.addresses):
                continue
            if model := model_of(largest):
                yield driver, model, card.node
