"""The check of ``dra doctor`` for nodes that have lost a card. Drivers just stop publishing it."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Final

from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import View
from dra_core.cluster.inventory import model_of
from dra_core.cluster.rejections import offering_nodes
from dra_core.errors import counted
from dra_core.pools.cards import cards

_INSTANCE_TYPE: Final = "node.kubernetes.io/instance-type"


def fewer_than_equals(view: View) -> Iterator[Finding]:
    """Reports nodes with fewer cards than is usual for their driver, model and instance type."""
    counts: defaultdict[tuple[str, str, str], Counter[str]] = defaultdict(Counter)
    offering = offering_nodes(view.cluster)
    for driver, model, node in _cards(view):
        if (driver, node) not in offering:  # it publishes only the cards in use
            continue
        found = view.cluster.find("Node", "default", node) or {}
        labels = (found.get("metadata") or {}).get("labels") or {}
        counts[driver, model, labels.get(_INSTANCE_TYPE, "")][node] += 1
    for (driver, model, kind), nodes in sorted(counts.items()):
        equals, usual = max((many, count) for count, many in Counter(nodes.values()).items())
        for node in sorted(node for node, count in nodes.items() if count < usual):
            text = (
                f"publishes {counted(nodes[node], 'card')} of model {model} through {driver}, but "
                f"{counted(equals, 'other node')}{f' of type {kind}' if kind else ''} "
                f"{'has' if equals == 1 else 'have'} {usual}"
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
    variety = Counter(
        driver for driver, _ in {(k[0], tuple(sorted(v))) for k, v in layouts.items()}
    )
    for pool in (pool for pool in pools if variety[pool.id[0]] > 1):
        devices = {} if pool.problems else {device.id: device for device in pool.devices}
        for card in set(cards({name: device.traits for name, device in devices.items()}).values()):
            whole = max((devices[name] for name in sorted(card.devices)), key=lambda d: d.size)
            if card.node and (card.uuids or card.addresses) and (model := model_of(whole)):
                yield pool.id[0], model, card.node
