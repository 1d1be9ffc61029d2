"""Taints of devices, from ResourceSlices and DeviceTaintRules, and how long they are tolerated."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from itertools import product
from typing import Final

from dra_core.model import taint_pairs
from dra_core.model.devices import DeviceId
from dra_core.model.reduced import SliceTaints
from dra_core.model.taints import DeviceTaint, DeviceTaintRule, DeviceToleration, Effect, RuleSpec
from dra_core.names import DeviceName, DriverName, PoolName
from dra_core.pools import generations

#: A toleration of this many seconds (300 years) or more counts as unlimited: the API accepts any
#: int64, but ``datetime`` cannot hold the time at which such a toleration ends.
UNLIMITED: Final = 10**10


@dataclass(frozen=True, slots=True)
class TaintSource:
    kind: str
    name: str
    uid: str

    def __str__(self) -> str:
        return f"{self.kind} {self.name}"


@dataclass(frozen=True, slots=True)
class EffectiveTaint:
    """A taint that applies to a device, and where it comes from.

    ``since`` is ``timeAdded``, or the time at which dragoman first saw the taint.
    """

    taint: DeviceTaint
    source: TaintSource
    since: datetime

    def __str__(self) -> str:
        return f"{self.taint} of {self.source}"


@dataclass(frozen=True, slots=True)
class TolerationSemantics:
    """Chooses whether a toleration without an ``effect`` tolerates NoExecute taints.

    If ``empty_effect`` is true, it does, as the API documentation says. In the eviction controller
    of Kubernetes before 1.38 it does not.
    """

    empty_effect: bool = True


API_SEMANTICS: Final = TolerationSemantics()
Taints = Mapping[DeviceName, tuple[EffectiveTaint, ...]]
#: The driver, pool and device that a rule selects; None selects all.
Selection = tuple[str | None, str | None, str | None]


# -- taints of devices -----------------------------------------------------------------------------
def pool_taints(
    slices: Iterable[SliceTaints], before: Taints | None, seen: datetime
) -> dict[DeviceName, tuple[EffectiveTaint, ...]]:
    """Returns the taints of the devices in one pool.

    While a driver rewrites the pool, some slices are missing. Devices in missing slices keep the
    taints from ``before``, the previous result.
    """
    found = list(slices)
    if not found:
        return {}
    current = generations.current(found)
    known = before or {}
    tainted = {}
    # Must be quick: a pool may have thousands of slices, and each change of one calls this.
    for item in sorted((item for item in current if item.taints), key=lambda item: item.name):
        for device, taints in item.taints.items():
            tainted[device] = _effective(item, taints, known.get(device, ()), seen)
    if not generations.lacks_slices(current):
        return tainted
    last = known if before is not None else _older(found, current[0].generation, seen)
    missing = last.keys() - tainted.keys()
    if missing:
        missing.difference_update(*(item.devices for item in current))
    return tainted | {device: last[device] for device in missing}


def device_names(slices: Iterable[SliceTaints]) -> frozenset[DeviceName]:
    return frozenset().union(*(item.devices for item in generations.current(list(slices))))


def _older(found: Sequence[SliceTaints], newest: int, seen: datetime) -> Taints:
    last: dict[DeviceName, tuple[EffectiveTaint, ...]] = {}
    older = (item for item in found if item.generation < newest)
    for item in sorted(older, key=lambda item: (item.generation, item.name)):
        for device in item.devices:
            last[device] = _effective(item, item.taints.get(device, ()), (), seen)
    return {device: taints for device, taints in last.items() if taints}


def _effective(
    item: SliceTaints,
    taints: Sequence[DeviceTaint],
    before: Sequence[EffectiveTaint],
    seen: datetime,
) -> tuple[EffectiveTaint, ...]:
    source = TaintSource("ResourceSlice", item.name, item.uid)
    return tuple(EffectiveTaint(t, source, t.time_added or _since(t, before, seen)) for t in taints)


def _since(taint: DeviceTaint, before: Sequence[EffectiveTaint], seen: datetime) -> datetime:
    """Returns when a taint was first seen: the time recorded in ``before``, or else ``seen``."""
    same = (p.since for p in before if _identity(p.taint) == _identity(taint))
    return next(same, seen)


def _identity(taint: DeviceTaint) -> tuple[str, str, str]:
    return taint.key, taint.value, taint.effect


def rule_taint(rule: DeviceTaintRule, seen: datetime) -> EffectiveTaint:
    taint, metadata = rule.spec.taint, rule.metadata
    since = taint.time_added or metadata.creation_timestamp or seen
    return EffectiveTaint(taint, TaintSource("DeviceTaintRule", metadata.name, metadata.uid), since)


def selection(spec: RuleSpec) -> Selection | None:
    """Returns the driver, pool and device that a DeviceTaintRule selects; None matches any.

    Returns None instead of a tuple if the rule selects no device, because it has no
    ``deviceSelector``, has unknown fields, or has ``all: false``, which no API server accepts.
    """
    selector = spec.selector
    if selector is None or selector.unknown or spec.unknown or selector.all is False:
        return None
    return selector.driver, selector.pool, selector.device


def _selections(device: DeviceId) -> Iterable[Selection | None]:
    return product((device.driver, None), (device.pool, None), (device.device, None))


def selects(spec: RuleSpec, device: DeviceId) -> bool:
    return selection(spec) in _selections(device)


class Rules:
    """DeviceTaintRules by name or UID, with an index to find the rules for a device quickly."""

    def __init__(self) -> None:
        self.by_key: dict[str, DeviceTaintRule] = {}
        #: By the driver and pool that they select, then by the device.
        self._keys: dict[tuple[str | None, str | None], dict[str | None, set[str]]] = {}

    def add(self, key: str, rule: DeviceTaintRule) -> None:
        self.pop(key)
        self.by_key[key] = rule
        if selected := selection(rule.spec):
            self._keys.setdefault(selected[:2], {}).setdefault(selected[2], set()).add(key)

    def pop(self, key: str) -> DeviceTaintRule | None:
        rule = self.by_key.pop(key, None)
        if rule is not None and (selected := selection(rule.spec)):
            pool, name = selected[:2], selected[2]
            self._keys[pool][name].remove(key)
            if not self._keys[pool][name]:
                del self._keys[pool][name]
            if not self._keys[pool]:
                del self._keys[pool]
        return rule

    def selecting(self, device: DeviceId) -> list[str]:
        """Returns the sorted keys (name or UID) of the DeviceTaintRules that select the device."""
        if not self._keys:
            return []
        found = self._by_device(device.driver, device.pool)
        names = device.device, None
        return sorted([key for keys in found for name in names for key in keys.get(name, ())])

    def for_pool(self, driver: str, pool: str) -> list[str]:
        """Returns the keys of the DeviceTaintRules that can select a device of the pool."""
        found = self._by_device(driver, pool)
        return [key for by_name in found for keys in by_name.values() for key in keys]

    def _by_device(self, driver: str, pool: str) -> list[dict[str | None, set[str]]]:
        pools = (driver, pool), (driver, None), (None, pool), (None, None)
        return [self._keys[one] for one in pools if one in self._keys]


def single_device(spec: RuleSpec) -> DeviceId | None:
    named = spec.selector
    if named is None or named.driver is None or named.pool is None or named.device is None:
        return None
    return DeviceId(DriverName(named.driver), PoolName(named.pool), DeviceName(named.device))


def unsupported_fields(spec: RuleSpec) -> list[str]:
    """Returns the paths of fields in the rule that this release does not know.

    Do not apply a rule with unknown fields: they may restrict the rule to fewer devices.
    """
    selector = () if spec.selector is None else spec.selector.unknown
    return sorted([*spec.unknown, *(f"deviceSelector.{name}" for name in selector)])


def one_for_each_pair(taints: Sequence[EffectiveTaint]) -> list[EffectiveTaint]:
    """Returns a device's taints without the second halves of the pairs in its slice."""
    in_slice = [item.taint for item in taints if item.source.kind == "ResourceSlice"]
    return [
        item
        for item in taints
        if item.source.kind != "ResourceSlice"
        or not taint_pairs.is_second_half(item.taint, in_slice)
    ]


def is_no_execute(taint: EffectiveTaint) -> bool:
    return taint.taint.known_effect is Effect.NO_EXECUTE


# -- tolerations -----------------------------------------------------------------------------------
def tolerates(toleration: DeviceToleration, taint: DeviceTaint) -> bool:
    if toleration.effect and toleration.effect != taint.effect:
        return False
    if toleration.key and toleration.key != taint.key:
        return False
    if toleration.operator == "Exists":
        return True
    return (
        toleration.operator in ("", "Equal")
        and bool(toleration.key)
        and toleration.value == taint.value
    )


def toleration_seconds(
    tolerations: Iterable[DeviceToleration],
    taint: DeviceTaint,
    semantics: TolerationSemantics = API_SEMANTICS,
) -> float:
    """Returns for how many seconds a NoExecute taint is tolerated.

    This is the lowest ``tolerationSeconds`` of the matching tolerations. If one of them has no
    ``tolerationSeconds``, the result is ``inf``.
    """
    matching = [
        toleration.toleration_seconds
        for toleration in tolerations
        if (toleration.effect or semantics.empty_effect) and tolerates(toleration, taint)
    ]
    if not matching:
        return 0.0
    limits = [seconds for seconds in matching if seconds is not None]
    shortest = max(0, min(limits)) if len(limits) == len(matching) else UNLIMITED
    return math.inf if shortest >= UNLIMITED else float(shortest)
