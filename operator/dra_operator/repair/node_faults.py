"""Distinguishes the faults of a node that needs a reboot from those of its cards.

When one card is lost, NVIDIA's driver reports that every GPU of the machine needs a reboot. So on
such a node, a symptom counts against a card only if no other card has it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import replace

from dra_core.control.maintenance import Selector
from dra_core.repair.latches import Latch
from dra_core.repair.repair_progress import Repair
from dra_core.repair.repair_states import Remedy
from dra_operator.repair.faults import Fault, Symptom
from dra_operator.repair.fleet import Fleet


def marked(symptoms: Sequence[Symptom], fleet: Fleet, repairs: Sequence[Repair]) -> list[Symptom]:
    """Returns the symptoms, with ``is_of_node`` set on those that are attributed to the node."""
    by_node: dict[str, list[Symptom]] = {}
    for symptom in symptoms:
        card = fleet.cards(symptom.device.pool_id).get(symptom.device)
        by_node.setdefault(card.node if card else "", []).append(symptom)
    result = by_node.pop("", [])
    for node, on_node in by_node.items():
        shared = _texts_of_node(on_node, fleet, _known_texts(node, repairs))
        for symptom in on_node:
            is_of_node = symptom.text in shared and symptom.needs is not Remedy.REPLACEMENT
            result.append(symptom._replace(is_of_node=is_of_node))
    return result


def marked_unpublished(faults: Sequence[Fault], latches: Sequence[Latch]) -> list[Fault]:
    """Sets ``is_of_node`` on the faults of unpublished cards that several latches share."""
    latch_counts = Counter(
        (latch.node, latch.fault) for latch in latches if latch.needs is Remedy.REBOOT
    )
    result = []
    for fault in faults:
        symptom = fault.first._replace(
            is_of_node=latch_counts[fault.target.node, fault.first.text] > 1
        )
        result.append(replace(fault, first=symptom, symptoms=(symptom,)))
    return result


def in_order(faults: Sequence[Fault]) -> list[Fault]:
    """Sorts faults into the order in which their repairs start.

    Cards with a fault of their own come first, because the decision about their node depends on
    them. A node's other cards directly follow its last lost card, so that the node is drained as a
    whole.
    """
    card_faults = [fault for fault in faults if not fault.is_of_node]
    last_lost = {fault.target.node: fault for fault in card_faults if fault.needs_reboot}
    by_node: dict[str, list[Fault]] = {}
    for fault in faults:
        if fault.is_of_node:
            by_node.setdefault(fault.target.node, []).append(fault)
    ordered = []
    for fault in card_faults:
        ordered.append(fault)
        if last_lost.get(fault.target.node) is fault:
            ordered += by_node.pop(fault.target.node, ())
    return [*ordered, *(fault for of_node in by_node.values() for fault in of_node)]


def _known_texts(node: str, repairs: Sequence[Repair]) -> set[str]:
    """Returns the fault texts that existing repairs have attributed to the node.

    Without them, the last card that still has such a symptom would be blamed for it.
    """
    return {item.fault.text for item in repairs if item.fault.is_of_node and item.node == node}


def _texts_of_node(symptoms: Sequence[Symptom], fleet: Fleet, known: Collection[str]) -> set[str]:
    """Returns the texts of the symptoms on one node that count against none of its cards."""
    for_reboot = {item.text for item in symptoms if item.needs is Remedy.REBOOT}
    if not for_reboot:
        return set()
    cards: dict[str, set[Selector]] = {}
    for symptom in symptoms:
        cards.setdefault(symptom.text, set()).add(fleet.card_key(symptom.device))
    shared = {text for text in cards if len(cards[text]) > 1 or text in known}
    singled_out = {card for text in for_reboot - shared for card in cards[text]}
    if len(singled_out) > 1:  # nothing tells which of them is the lost one
        return shared | for_reboot
    return shared
