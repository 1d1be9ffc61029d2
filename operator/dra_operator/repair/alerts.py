"""Maps Prometheus alerts to the cards that their labels identify.

A policy is *blind* for a card whose metrics are missing. The alert in ``when.blind`` reports that.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Final

from dra_core import times
from dra_core.errors import counted, listed, printable, shorten
from dra_core.model.devices import DeviceId
from dra_core.pools.cards import Card, spelling
from dra_core.repair.repair_sources import AlertPattern
from dra_core.repair.repair_states import Remedy
from dra_core.repair.repair_steps import Wait
from dra_operator.repair.faults import Symptom
from dra_operator.repair.fleet import Fleet
from dra_operator.repair.prometheus import Alert, Answer

#: A ``when.blind`` alert with this label names one kind of fault that cannot be detected. The cards
#: are still monitored for other faults, so such an alert keeps none out of service.
_BLIND_TO: Final = "blind_to"


@dataclass(slots=True)
class Alerts:
    """What an answer of Prometheus means for one policy."""

    #: When the alerting rules were evaluated. The default, for a policy without alerts, never
    #: counts as too old.
    time: datetime = times.LAST
    symptoms: list[Symptom] = field(default_factory=list)
    #: The name of a firing or pending alert for each device of its card.
    active: dict[DeviceId, str] = field(default_factory=dict)
    #: The name of the alert for missing metrics, which is no evidence against a card.
    blind_alert: str = ""
    #: The published cards without metrics.
    unmonitored: set[Card] = field(default_factory=set)
    #: Why alerts are not known.
    problems: list[str] = field(default_factory=list)
    #: Warnings about alerts that identify no single card, and about unmonitored cards.
    warnings: list[str] = field(default_factory=list)
    #: The firing alerts that name no published card.
    unplaced: list[Alert] = field(default_factory=list)

    def obstacle(self, devices: Collection[DeviceId], since: datetime) -> Wait | None:
        """Returns why alerts keep the devices out of service, or None if they do not.

        Only an evaluation at or after ``since`` can show that the devices have no alert.
        """
        for device in sorted(self.active.keys() & devices):
            text = f"stays out while it has the alert {self.active[device]}"
            return Wait(text, blames_card=self.active[device] != self.blind_alert)
        if self.problems or self.time < since:
            why = next(iter(self.problems), f"waits for an evaluation after {times.text(since)}")
            return Wait(f"stays out until its alerts are known: {why}")
        return None


def read(answer: Answer, fleet: Fleet) -> Alerts:
    """Translates an answer of Prometheus into the symptoms and warnings of one policy."""
    names = sorted(fleet.spec.alert_names)
    problems = filter(None, map(answer.problem, names))
    evaluated = min(answer.evaluated.get(name, answer.time) for name in names)
    result = Alerts(min(answer.time, evaluated), problems=list(dict.fromkeys(problems)))
    result.blind_alert = fleet.spec.blind_alert
    for alert, pattern, cards in _alerts_with_cards(answer, fleet.spec.alerts, fleet):
        if len(cards) == 1:
            (card,) = cards
            result.active |= dict.fromkeys(card.devices, alert.name)
            device = fleet.selected(card.devices) if alert.is_firing else None
            if device:
                symptom = Symptom(alert.since, device, _describe(alert), needs=pattern.needs)
                result.symptoms.append(symptom)
        elif alert.is_firing:
            why = _why_no_single_card(alert, pattern, len(cards))
            result.warnings.append(f"alert {alert.name} starts nothing: {why}")
            if not cards:
                result.unplaced.append(alert)
    return _with_blindness(result, answer, fleet)


def _with_blindness(alerts: Alerts, answer: Answer, fleet: Fleet) -> Alerts:
    """Adds what the ``when.blind`` alert reports about missing metrics."""
    # The alert must name its cards with the same labels as the first item of when.alerts.
    pattern = replace(fleet.spec.alerts[0], name=fleet.spec.blind_alert, labels={})
    problems = list(alerts.problems)
    warnings = list(alerts.warnings)
    unmonitored: set[Card] = set()
    for alert, _, cards in _alerts_with_cards(answer, [pattern], fleet):
        if unseen := alert.labels.get(_BLIND_TO):
            warnings.append(f"the policy cannot see {printable(unseen)}: {_describe(alert)}")
            continue
        unmonitored |= cards
        # An alert without a label for a card makes the alerts of all cards unknown.
        if alert.labels.keys().isdisjoint((pattern.uuid_label, pattern.address_label)):
            problems.append(f"the policy is blind: {_describe(alert)}")
    if unmonitored:
        nodes = listed(sorted({card.node for card in unmonitored}))
        count = counted(len(unmonitored), "card")
        warnings.insert(0, f"the policy is blind for {count} on {nodes}: alert {pattern.name}")
    active = {device: pattern.name for card in unmonitored for device in card.devices}
    return replace(
        alerts,
        problems=problems,
        warnings=warnings,
        active=active | alerts.active,
        unmonitored=unmonitored,
    )


def _alerts_with_cards(
    answer: Answer, patterns: Sequence[AlertPattern], fleet: Fleet
) -> Iterator[tuple[Alert, AlertPattern, set[Card]]]:
    """Yields each alert that matches a pattern, with the cards that its labels name."""
    matching = [
        (alert, pattern)
        for alert in answer.alerts
        for pattern in _matching_patterns(alert, patterns)
    ]
    names = {
        spelling(alert.labels.get(label, ""))
        for alert, pattern in matching
        for label in (pattern.uuid_label, pattern.address_label)
    }
    cards_by_name = fleet.cards_named(names)
    for alert, pattern in matching:
        uuid = alert.labels.get(pattern.uuid_label, "")
        address = alert.labels.get(pattern.address_label, "")
        node = alert.labels.get(pattern.node_label, "")
        by_uuid = cards_by_name.get(spelling(uuid), set())
        by_address = cards_by_name.get(spelling(address), set())
        yield alert, pattern, _choose_cards(by_uuid, by_address, node, has_uuid=bool(uuid))


def _matching_patterns(alert: Alert, patterns: Sequence[AlertPattern]) -> list[AlertPattern]:
    """Returns the patterns that match an alert, without those for a reset if others need more."""
    matching = [item for item in patterns if item.matches(alert.name, alert.labels)]
    return [item for item in matching if item.needs is not Remedy.RESET] or matching


def _describe(alert: Alert) -> str:
    return f"alert {alert.name}: {alert.summary}".removesuffix(": ")


def _why_no_single_card(alert: Alert, pattern: AlertPattern, count: int) -> str:
    """Explains why an alert's labels identify ``count`` cards instead of one."""
    names = pattern.uuid_label, pattern.address_label, pattern.node_label
    if alert.labels.keys().isdisjoint((pattern.uuid_label, pattern.address_label)):
        present_labels = printable(listed(sorted(alert.labels), 12))
        fix = "set uuidLabel or pciAddressLabel"
        expected = f"{pattern.uuid_label} or {pattern.address_label}"
        return f"it has no label {expected}, only {present_labels}; {fix}"
    shown = ", ".join(f"{name}={shorten(alert.labels.get(name, ''))}" for name in names)
    return f"{shown} names {counted(count, 'card') if count else 'no published card'}"


def _choose_cards(
    by_uuid: set[Card], by_address: set[Card], node: str, *, has_uuid: bool
) -> set[Card]:
    """Returns the cards that an alert refers to: by UUID, or else by PCI address and node.

    An alert with a UUID never refers to a card with another UUID in the same slot. The node label
    is used only where it is needed, because an exporter may put the name of its pod there.
    """
    if by_uuid:
        if len(by_uuid) == 1:
            return by_uuid
        on_node = {card for card in by_uuid if card.node == node}
        return on_node or by_uuid
    return {card for card in by_address if card.node == node and not (has_uuid and card.uuids)}
