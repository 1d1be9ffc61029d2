"""Asks the sources of one policy for faults, and passes on those that are to be latched."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from dra_core import times
from dra_core.control import device_repair
from dra_core.control.maintenance import TAINT_KEY, Selector
from dra_core.control.repair import Spec
from dra_core.control.repair_progress import Repair
from dra_core.control.repair_states import Remedy
from dra_core.errors import counted
from dra_core.model.taints import Effect
from dra_operator.repair import alerts
from dra_operator.repair.card_state import NO_FAULT
from dra_operator.repair.dependencies import Dependencies
from dra_operator.repair.fleet import Fleet, Symptom
from dra_operator.repair.history import History
from dra_operator.repair.latching import Latches
from dra_operator.repair.prometheus import Alert, Answer
from dra_operator.repair.standby import SeenTaint

#: Seconds that a driver gets to publish its cards again after a pause or restart.
_REPUBLISH: Final = 120.0


@dataclass(frozen=True, slots=True)
class Peers:
    """What a policy knows of all policies, itself included."""

    specs: Callable[[], Iterable[Spec]]
    repairs: Callable[[], Iterable[Repair]]


class Sources:
    def __init__(self, dependencies: Dependencies, latches: Latches, peers: Peers) -> None:
        self._dependencies = dependencies
        self._latches = latches
        self._peers = peers
        #: Alerts that named no card while a driver was stopped, and until when they are kept.
        self._unplaced: list[Alert] = []
        self._unplaced_until = float("-inf")

    def latch(self, fleet: Fleet, symptom: Symptom) -> None:
        now = self._dependencies.clock.now().replace(microsecond=0)
        if latch := fleet.latch(symptom, now):
            self._latches.note(latch)

    def look(self, fleet: Fleet, repairs: Sequence[Repair]) -> tuple[list[Symptom], alerts.Alerts]:
        """Returns what the sources say now."""
        with self._dependencies.cache() as cache:
            symptoms = list(fleet.symptoms(cache, self._dependencies.clock.now()))
        found = self._alerts(fleet)
        alerted = [item for item in found.symptoms if not _is_repaired(item, fleet, repairs)]
        for symptom in (*(symptoms if fleet.spec.latch else ()), *alerted):
            self.latch(fleet, symptom)
        return symptoms + alerted, found

    def _alerts(self, fleet: Fleet) -> alerts.Alerts:
        spec = fleet.spec
        prometheus = self._dependencies.prometheus
        if not (spec.alerts and prometheus):
            return alerts.Alerts()
        answer = prometheus(spec.alert_names)
        found = alerts.read(answer, fleet)
        self._place_late(fleet, found.unplaced)
        return found

    def _place_late(self, fleet: Fleet, unplaced: Sequence[Alert]) -> None:
        """Without its driver a card is not published, and its alert may end before it is."""
        now = self._dependencies.clock.monotonic()
        if any(repair.driver_pod_uid for repair in self._peers.repairs()):
            self._unplaced_until = now + _REPUBLISH
        if now >= self._unplaced_until:
            self._unplaced = []
            return
        kept = {alert.key: alert for alert in (*self._unplaced, *unplaced)}
        found = alerts.read(Answer(alerts=tuple(kept.values())), fleet)
        self._unplaced = found.unplaced
        for symptom in found.symptoms:
            self.latch(fleet, symptom)

    def catch_up(self, fleet: Fleet, missed: Iterable[SeenTaint], history: History) -> None:
        """Latch the taints that no leader has dealt with. Raises ApiError."""
        now = self._dependencies.clock.now()
        for seen in missed:
            if not (fleet.spec.latch and fleet.spec.is_fault(seen.taint)):
                continue
            selector = Selector(*seen.device)
            if seen.uuid:
                selector = replace(selector, device="", uuid=seen.uuid)
            if device := fleet.selected(fleet.among([selector]), seen.device):
                card = fleet.cards(device.pool_id)[device]
                named = device_repair.card_of(device, card.node, card.uuid, card.address)
                past = history.of_card({"policy": "", "card": named})
                since = seen.taint.time_added or now
                if not any(item.is_closed and item.closed_at > since for item in past):
                    self.latch(fleet, fleet.symptom_of(device, seen.taint, since))

    def unmatched(self, fleet: Fleet) -> Iterator[str]:
        """Yields how many selected cards have a driver's taint on which no policy acts."""
        with self._dependencies.cache() as cache:
            devices = cache.tainted_devices(lambda key: key not in (TAINT_KEY, NO_FAULT))
            tainted = [(device, item) for device in devices for item in cache.taints_of(device)]
        specs = [fleet.spec, *self._peers.specs()]
        cards: dict[str, set[Selector]] = {}
        for device, item in tainted:
            taint = item.taint
            is_of_driver = item.source.kind == "ResourceSlice" and taint.key != NO_FAULT
            if not is_of_driver or taint.known_effect is Effect.NONE:
                continue
            if not any(spec.is_fault(taint) for spec in specs) and fleet.selected([device]):
                cards.setdefault(str(taint), set()).add(fleet.card_key(device))
        for text, found in sorted(cards.items())[:5]:
            pool = min(card.pool for card in found)
            count = counted(len(found), "card")
            yield f"no policy matches the taint {text} of {count}, as in pool {pool}"


def _is_repaired(symptom: Symptom, fleet: Fleet, repairs: Iterable[Repair]) -> bool:
    """Another replica of Prometheus can still have an alert from before the reset."""
    if symptom.needs is Remedy.REPLACEMENT:
        return False
    began = symptom.since.replace(microsecond=0)
    return any(
        began <= (repair.repaired_at or times.FIRST) and fleet.is_card_of(repair, symptom.device)
        for repair in repairs
        if not repair.is_open
    )
