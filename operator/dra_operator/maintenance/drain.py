"""Drains the devices of one DeviceMaintenance: taints them, then evicts their pods.

A pod is written to ``status.evicting`` before it is evicted. Another instance can therefore take
over at any moment without exceeding ``maxTerminating`` or splitting a group (pods that
share claims and are evicted together).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from itertools import islice
from typing import Final

import structlog

from dra_core.control.eviction import SCHEDULER_DELAY
from dra_core.control.maintenance import (
    MAX_SELECTED,
    RULE_PREFIX,
    Group,
    Maintenance,
    Phase,
    Taint,
    groups,
    obstacle,
)
from dra_core.errors import ApiError, InvalidValue, counted
from dra_core.model.devices import DeviceId
from dra_core.model.taints import DeviceTaintRule, Effect
from dra_core.model.usage import ClaimInUse, Pod
from dra_core.pools.taints import single_device
from dra_core.wire import JSON
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import devices_of
from dra_operator.maintenance.client import MaintenanceClient
from dra_operator.maintenance.selection import Selection
from dra_operator.maintenance.status import MAX_DETAILS, Report, status
from dra_operator.process.interfaces import Clock, EventRecorder, EvictionRefused, PodApi
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import POLICIES, RULES

_log = structlog.get_logger(__name__)

EVICTION: Final = "DeviceMaintenanceEviction"
#: How many rules one step writes, and for how many groups it asks whether they may be evicted.
_RULES_MAX, _CHECKS_MAX = 100, 20
#: Seconds until a refused eviction is tried again, at least and at most.
_RETRY, _RETRY_MAX = 2.0, 30.0
#: More slices than this are listed, and not read one by one.
_NAMED_SLICES_MAX: Final = 20
#: Seconds between steps while nothing changes.
_IDLE: Final = 60.0
_ENABLE_RULES: Final = (
    "without a taint, new pods would get the same devices. Before Kubernetes 1.37, "
    "DeviceTaintRules need --runtime-config and --feature-gates; dra drain names their values"
)
_NOT_ENFORCED: Final = "the deadline is not enforced"
_REFILLED: Final = (
    f"{_NOT_ENFORCED}, since new pods would join the claim and be deleted too; scale the workload "
    "to zero until the claim is deallocated"
)


@dataclass(frozen=True, slots=True)
class Dependencies:
    client: MaintenanceClient
    pods: PodApi
    #: Locks the cache of the cluster for the duration of a ``with`` block.
    cache: Callable[[], AbstractContextManager[ClusterCache]]
    #: Returns the reason for each resource that the operator cannot watch.
    unwatched: Callable[[], Mapping[str, str]]
    events: EventRecorder
    metrics: Metrics
    clock: Clock
    #: Returns whether this instance leads and its caches are synced.
    may_write: Callable[[], bool]
    #: Returns why the operator may not have pods deleted, or "". Raises ApiError.
    missing_rights: Callable[[], str] = str


@dataclass(frozen=True, slots=True)
class _Observed:
    """The state of a drain: selected devices, their pods, and the existing and needed taints."""

    devices: frozenset[DeviceId]
    groups: list[Group]
    rules: Mapping[Taint, DeviceTaintRule]
    taints: frozenset[Taint]
    unwatched: Mapping[str, str]
    selection_error: str
    #: Whether pods may finish.
    waits: bool
    warning: str
    #: By name: the rules of an earlier maintenance with this name, as after a restore.
    orphans: Mapping[str, DeviceId]

    @property
    def pods(self) -> list[Pod]:
        return [pod for group in self.groups for pod in group.pods]


@dataclass(frozen=True, slots=True)
class _Inputs:
    """All that the state of an empty drain depends on. It is much cheaper to read and compare."""

    selection_version: int
    rules: list[DeviceTaintRule]
    claims: list[list[ClaimInUse]]
    unwatched: Mapping[str, str]


class Drain:
    """Drains the devices of one DeviceMaintenance. A changed spec needs a new instance."""

    _maintenance: Maintenance

    def __init__(self, name: str, uid: str, dependencies: Dependencies) -> None:
        self._name, self._uid = name, uid
        self._dependencies = dependencies
        self.selection: Selection | None = None
        self._missing_rights = ""
        #: Whether its repair is paused, so that no pod is evicted or deleted.
        self._paused = False
        #: Monotonic time since which all devices are tainted.
        self._tainted_since: float | None = None
        #: By group: when its eviction was refused, and why.
        self._refused: dict[str, tuple[float, str]] = {}
        self._evicted_at = dependencies.clock.monotonic()
        #: While the observed state equals this one, no request is needed until this time.
        self._idle: tuple[float, _Observed] | None = None
        #: The inputs that are known to give that state.
        self._idle_inputs: _Inputs | None = None

    def wake(self) -> None:
        """Read the DeviceMaintenance at the next step."""
        self._idle = None

    def step(self) -> bool:
        """Reconcile the DeviceMaintenance once. Returns False if it is deleted. Raises ApiError."""
        now = self._dependencies.clock.monotonic()
        if self._idle and now < self._idle[0] and self._is_unchanged(self._idle[1]):
            return True
        self._idle = None
        self._idle_inputs = None
        found = self._dependencies.client.read(self._name, self._uid)
        if found is None:
            return False
        self._maintenance = found
        self._missing_rights = self._dependencies.missing_rights() if found.deadline else ""
        self._paused = False
        problem = self._select()
        seen = self._observe()
        # A policy with many repairs is large, so it is only read if a pod depends on it.
        may_evict = found.policy and seen.groups and (found.evict or found.deadline)
        if may_evict and self._dependencies.client.is_paused(found.policy):
            self._paused = True
            seen = self._observe()
        report = Report(Phase.REFUSED, problem) if problem else self._reconcile(seen)
        if report is not None:
            self._write(report, seen)
            if report.phase not in (Phase.PENDING, Phase.DRAINING) or not seen.devices:
                self._idle = now + (_RETRY if self._paused else _IDLE), seen
        return True

    def _is_unchanged(self, seen: _Observed) -> bool:
        inputs = self._inputs(seen)
        if inputs and inputs == self._idle_inputs:
            return True
        if self._observe() != seen:
            return False
        if inputs == self._inputs(seen):  # the cache was not locked in between
            self._idle_inputs = inputs
        return True

    def _inputs(self, seen: _Observed) -> _Inputs | None:
        """Returns None if the state also depends on pods, on the time or on any pool."""
        selection = self.selection
        if seen.groups or self._maintenance.deadline or not (selection and selection.is_by_pool):
            return None
        pools = selection.pools | {device.pool_id for device in seen.devices}
        with self._dependencies.cache() as cache:
            return _Inputs(
                selection_version=selection.version,
                rules=cache.rules_of_maintenance(self._name),
                claims=[cache.claims_of(*pool) for pool in sorted(pools)],
                unwatched=dict(self._dependencies.unwatched()),
            )

    def _select(self) -> str:
        """Select the devices to drain. Returns an error message, or "" on success."""
        if self._maintenance.mistake:
            return self._maintenance.mistake
        if problem := describe_unwatched(self._dependencies.unwatched()):
            return problem
        if self.selection is None:
            try:
                selection = Selection(self._maintenance.selectors)
            except InvalidValue as error:
                return str(error)
            for item in self._slices(selection):
                selection.update(item["metadata"]["uid"], devices_of(item))
            self.selection = selection
        return ""

    def _slices(self, selection: Selection) -> Iterator[JSON]:
        """Reads only the slices that can matter. One that the cache lacks comes as a change."""
        client = self._dependencies.client
        with self._dependencies.cache() as cache:
            names = selection.slice_names(cache)
        if len(names) > _NAMED_SLICES_MAX:
            return client.slices(self._maintenance.selectors)
        return client.named_slices(sorted(names))

    def _observe(self) -> _Observed:
        """Read the selected devices, their pods and their DeviceTaintRules from the cache.

        A device that is already tainted stays selected, even if its ResourceSlice is deleted.
        """
        maintenance = self._maintenance
        selection = self.selection or Selection(())
        published = selection.devices  # this can take long, so the cache is not locked yet
        with self._dependencies.cache() as cache:
            rules, orphans = _own_and_orphaned(cache.rules_of_maintenance(self._name), maintenance)
            allocated = (
                device
                for selector in selection.by_name
                for device in cache.allocated_devices(selector.driver, selector.pool)
                if selector.has_names_of(device)
            )
            tainted = [t[0] for t in rules if rules[t].metadata.name == maintenance.rule_name(*t)]
            tainted += filter(selection.may_have, orphans.values())
            devices = published.union(allocated, selection.still_held(tainted))
            found = groups(cache.uses(devices))
            unjudged = selection.unjudged(cache) - devices
            error = selection.error or _describe_unjudged(unjudged, cache)
        to_delete = () if self._missing_rights or self._paused else found
        now = self._dependencies.clock.now()
        taints = maintenance.taints(devices, to_delete, now)
        unwatched = self._dependencies.unwatched()
        waits = self._paused or not (maintenance.evict or maintenance.is_overdue(now))
        warning = selection.warning(devices)
        return _Observed(devices, found, rules, taints, unwatched, error, waits, warning, orphans)

    def _reconcile(self, seen: _Observed) -> Report | None:
        """Taint the devices and evict their pods. Returns the new status, or None if unchanged."""
        if len(seen.devices) > MAX_SELECTED:
            text = f"{len(seen.devices)} devices are selected, the limit is {MAX_SELECTED}"
            return Report(Phase.REFUSED, f"{text}; use several DeviceMaintenances")
        if self._maintenance.dry_run:
            return self._preview(seen)
        self._delete_orphans(seen)
        if not seen.devices:
            return Report(
                Phase.PENDING, "no device matches spec.devices", self._taint(seen, overdue=False)
            )
        overdue_errors = self._taint(seen, overdue=True)  # they do not stop the evictions
        errors = self._taint(seen, overdue=False)
        if errors or any((device, Effect.NO_SCHEDULE) not in seen.rules for device in seen.devices):
            self._tainted_since = None
            return Report(Phase.PENDING, f"tainting {counted(len(seen.devices), 'device')}", errors)
        now = self._dependencies.clock.monotonic()
        if self._tainted_since is None:
            self._tainted_since = now
        if now < self._tainted_since + SCHEDULER_DELAY:
            return None
        report = self._wait(seen) if seen.waits and seen.groups else self._drain(seen)
        return replace(report, details=[*overdue_errors, *report.details])

    def _delete_orphans(self, seen: _Observed) -> None:
        """Nothing else would: they have no owner. Each goes once an own rule has replaced it."""
        replaced = (
            name
            for name, device in seen.orphans.items()
            if device not in seen.devices or (device, Effect.NO_SCHEDULE) in seen.rules
        )
        for name in islice(replaced, _RULES_MAX):
            self._dependencies.client.delete_rule(name)

    def _preview(self, seen: _Observed) -> Report:
        details = [
            f"{group}: {'could finish' if seen.waits else self._fate(group, seen)}"
            for group in sorted(seen.groups, key=lambda g: not _describe_lost(g))[:MAX_DETAILS]
        ]
        devices, pods = counted(len(seen.devices), "device"), counted(len(seen.pods), "pod")
        if lost := sum(not pod.controller for pod in seen.pods):
            pods += f", {lost} without a controller"
        return Report(Phase.DRY_RUN, f"would drain {devices} with {pods}", details)

    def _fate(self, group: Group, seen: _Observed) -> str:
        fate = self._obstacle(group, seen) or self._check(group) or "would be evicted"
        return fate + _describe_lost(group)

    def _taint(self, seen: _Observed, *, overdue: bool) -> list[str]:
        """Delete outdated DeviceTaintRules and create missing ones. Returns error messages.

        ``overdue`` selects the rules of the deadline, or all others.
        """
        client = self._dependencies.client
        outdated, missing = (
            [taint for taint in taints if (taint[1] is Effect.NO_EXECUTE) == overdue]
            for taints in (seen.rules.keys() - seen.taints, seen.taints - seen.rules.keys())
        )
        try:
            for taint in islice(outdated, _RULES_MAX):
                client.delete_rule(seen.rules[taint].metadata.name)
            for taint in islice(missing, _RULES_MAX):
                client.create_rule(self._maintenance.rule(*taint))
        except ApiError as error:
            return [f"failed to write a DeviceTaintRule: {error}"]
        return []

    def _wait(self, seen: _Observed) -> Report:
        devices, pods = counted(len(seen.devices), "device"), counted(len(seen.pods), "pod")
        details = [f"{group}: may finish" for group in seen.groups]
        text = f"waiting for {pods} on {devices} to finish"
        if self._paused:
            text = f"DeviceRepairPolicy {self._maintenance.policy} is paused; {text}"
        return Report(Phase.CORDONED, text, details, ())

    def _drain(self, seen: _Observed) -> Report:
        names = {str(group) for group in seen.groups}
        self._refused = {name: entry for name, entry in self._refused.items() if name in names}
        begun = self._maintenance.status.get("evicting", ())
        evicting: set[str] = {pod.uid for pod in seen.pods if pod.uid in begun}
        for group in filter(self._is_due, seen.groups):
            self._evict(group, evicting)
        for group in self._evictable(seen, evicting):
            evicting.update(pod.uid for pod in group.running)
            self._write(self._progress(seen, evicting), seen)
            self._evict(group, evicting)
        return self._progress(seen, evicting)

    def _evictable(self, seen: _Observed, evicting: set[str]) -> Iterator[Group]:
        """Yields the groups of pods that share claims and can be evicted together now.

        Groups whose eviction was refused recently are tried last.
        """
        now, checks = self._dependencies.clock.monotonic(), 0
        deleting = {pod.uid for pod in seen.pods if pod.deleting}
        for group in sorted(seen.groups, key=self._refused_at):
            if checks == _CHECKS_MAX or not self._is_due(group):
                return
            new = {pod.uid for pod in group.running} - evicting
            fits = len(evicting | deleting | new) <= self._maintenance.max_terminating
            if new and fits and not self._obstacle(group, seen):
                checks += 1
                if reason := self._check(group):
                    self._refused[str(group)] = now, reason
                else:
                    self._refused.pop(str(group), None)
                    yield group

    def _is_due(self, group: Group) -> bool:
        """Returns whether it is time to retry the group's eviction after it was refused.

        The interval between retries grows with the time since the last successful eviction.
        """
        now = self._dependencies.clock.monotonic()
        pause = min(_RETRY + (now - self._evicted_at) // 10, _RETRY_MAX)
        return now >= self._refused_at(group) + pause

    def _refused_at(self, group: Group) -> float:
        return self._refused.get(str(group), (float("-inf"), ""))[0]

    def _obstacle(self, group: Group, seen: _Observed) -> str:
        return obstacle(group, self._maintenance, seen.devices, seen.rules)

    def _check(self, group: Group) -> str:
        """Dry-run the eviction of the group's pods. Returns the reason for a refusal, or ""."""
        pods = group.running
        try:
            if len(pods) > 1 and (reason := self._dependencies.client.exceeded_budget(pods)):
                return reason
            for pod in pods:
                self._dependencies.pods.evict(pod, dry_run=True)
        except ApiError as error:
            return _reason(error)
        return ""

    def _evict(self, group: Group, evicting: set[str]) -> None:
        """Evict the group's pods whose UIDs are in ``evicting``. Safe to repeat.

        If all evictions of the group are refused, the UIDs are removed from ``evicting``. After
        other errors they are kept, because an eviction might have succeeded.
        """
        dependencies, refused = self._dependencies, 0
        for pod in group.running:
            if pod.uid not in evicting or not dependencies.may_write():
                continue
            try:
                dependencies.pods.evict(pod)
            except ApiError as error:
                self._refused[str(group)] = dependencies.clock.monotonic(), _reason(error)
                refused += isinstance(error, EvictionRefused)
                continue
            self._evicted_at = dependencies.clock.monotonic()
            reason = f"DeviceMaintenance {self._name} drains a device of claim {group.claims[0]}"
            if self._maintenance.reason:
                reason += f" ({self._maintenance.reason})"
            _log.info("pod evicted", pod=str(pod), uid=pod.uid, reason=reason)
            dependencies.events.record(pod, "Normal", EVICTION, f"evicted because {reason}")
        if refused == len(group.pods):
            evicting.difference_update(pod.uid for pod in group.pods)

    def _progress(self, seen: _Observed, evicting: set[str]) -> Report:
        devices = counted(len(seen.devices), "device")
        if not seen.groups and seen.selection_error:
            return Report(Phase.PENDING, f"{devices} drained; selection incomplete", evicting=())
        if not seen.groups:
            return Report(Phase.DONE, f"{devices} drained", evicting=())
        details = [
            f"{group}: {reason}"
            for group in seen.groups
            if (reason := self._obstacle(group, seen) or self._refused.get(str(group), (0, ""))[1])
        ]
        overdue = self._maintenance.is_overdue(self._dependencies.clock.now())
        if self._maintenance.deadline:
            details[:0] = [f"{group}: {_REFILLED}" for group in seen.groups if group.is_refilled]
        text = f"{counted(len(seen.pods), 'pod')} left on {devices}"
        if overdue:
            text += ", deadline exceeded"
        return Report(Phase.DRAINING, text, details, evicting)

    def _write(self, report: Report, seen: _Observed) -> None:
        if self.selection:
            rights = self._missing_rights and f"{_NOT_ENFORCED}: {self._missing_rights}"
            notes = filter(None, [seen.selection_error, seen.warning, rights])
            report = replace(report, details=[*notes, *report.details])
        old, now = self._maintenance, self._dependencies.clock.now()
        new = status(old, report, len(seen.devices), seen.pods, now)
        if new == old.status:
            return
        self._maintenance = self._dependencies.client.write_status(old, new)
        if new["phase"] != old.status.get("phase"):
            fields = {"phase": new["phase"], "reason": report.message}
            _log.info("maintenance changed phase", maintenance=old.name, **fields)


def _own_and_orphaned(
    rules: Iterable[DeviceTaintRule], maintenance: Maintenance
) -> tuple[dict[Taint, DeviceTaintRule], dict[str, DeviceId]]:
    own = {}
    orphans = {}
    for rule in rules:
        name = rule.metadata.name
        device = single_device(rule.spec)
        if device and name.startswith(maintenance.rule_prefix):
            own[device, rule.spec.taint.known_effect] = rule
        elif device and name.startswith(RULE_PREFIX):
            orphans[name] = device
    return own, orphans


def describe_unwatched(unwatched: Mapping[str, str]) -> str:
    """Returns why no device can be drained without these resources, or ""."""
    for plural, reason in unwatched.items():
        if plural != POLICIES:
            advice = f"; {_ENABLE_RULES}" if plural == RULES else ""
            return f"no pod is evicted: {reason}{advice}"
    return ""


def _describe_lost(group: Group) -> str:
    lost = [pod.name for pod in group.running if not pod.controller]
    which = "it" if len(group.pods) == 1 else ", ".join(lost)
    return f"; no controller recreates {which}" if lost else ""


def _describe_unjudged(devices: set[DeviceId], cache: ClusterCache) -> str:
    used = {result.device_id for claim, _ in cache.uses(devices) for result in claim.results}
    if not (used := used & devices):
        return ""
    return (
        f"{counted(len(used), 'device')} in use, such as {min(used)}, may match but cannot be "
        "checked while not published; check that the driver is running, or drain them by name"
    )


def _reason(error: ApiError) -> str:
    """Returns the message of the error. For a refused eviction, returns only the reason."""
    return error.detail if error.status == 429 else str(error)
