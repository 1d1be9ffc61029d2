"""The operator's AttachmentController with a fake API server and a fake fabric, in simulated time.

The fake API server stores the field manager of each condition, as server-side apply does, checks
resourceVersions, and can be down or lose responses. The controller sees a change of an object only
when the harness delivers the change. The fake fabric needs time to attach a device. It can lose a
request, attach after the request has timed out, attach twice, refuse, or wipe a device slowly.
"""

from __future__ import annotations

import itertools
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta

from dra_core.control.temporary_taints import TemporaryTaint, taint_rule
from dra_core.errors import ApiConflict, ApiForbidden, ApiInvalid, ApiNotFound, ApiUnavailable
from dra_core.model.claims import AllocationResult, ClaimReference, DeviceStatus
from dra_core.model.devices import DeviceId
from dra_core.model.objects import Condition, Metadata
from dra_core.model.reduced import ClaimInUse
from dra_core.model.taints import (
    MAINTENANCE_KEY,
    MAINTENANCE_RULE_PREFIX,
    DeviceTaint,
    DeviceTaintRule,
    DeviceTaintSelector,
    RuleSpec,
)
from dra_core.names import ClaimUID, DeviceName, DriverName, PoolName
from dra_operator.api import (
    Attacher,
    AttachFailed,
    Attachment,
    AttachmentOwner,
    AttachProgress,
    AttachRequest,
    RetryLater,
)
from dra_operator.attaching.controller import AttachmentController
from dra_operator.attaching.interfaces import ConditionConflict, CurrentClaim, Dependencies, Limits
from dra_operator.process.interfaces import Subject
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS, RULES
from dra_testing.programs.metric_values import values

T0 = datetime(2026, 1, 1, 12, 0, tzinfo=UTC)
DRIVER = DriverName("fabric.example.com")
OTHER_DRIVER = DriverName("network.example.com")
POOL = PoolName("fabric")
READY, FAILED = "example.com/attached", "example.com/failed"
#: Set by a node agent.
EXTERNAL = "example.com/node-ready"
CLUSTER = "this-cluster"


def device(name: str, driver: DriverName = DRIVER) -> DeviceId:
    return DeviceId(driver, POOL, DeviceName(name))


class Clock:
    def __init__(self) -> None:
        self.seconds = 0.0

    def now(self) -> datetime:
        return T0 + timedelta(seconds=self.seconds)

    def monotonic(self) -> float:
        return 1000.0 + self.seconds


@dataclass
class Stored:
    """A claim on the server. ``conditions`` has each condition with its field manager."""

    claim: ClaimInUse
    version: int
    conditions: dict[tuple[DeviceId, str | None, str], tuple[Condition, str]] = field(
        default_factory=dict
    )

    def read(self) -> ClaimInUse:
        entries: dict[tuple[DeviceId, str | None], list[Condition]] = {}
        for (where, share, _), (condition, _) in self.conditions.items():
            entries.setdefault((where, share), []).append(condition)
        devices = tuple(
            DeviceStatus(*where, share_id=share, conditions=tuple(conditions))
            for (where, share), conditions in entries.items()
        )
        return replace(self.claim, devices=devices)


class Server:
    """The fake API server, for ResourceClaims and DeviceTaintRules."""

    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        self.claims: dict[str, Stored] = {}
        self.rules: dict[str, TemporaryTaint] = {}
        self.events: deque[tuple[str, object]] = deque()
        self.down = False
        self.forbidden = False
        self.lost_responses = 0
        self.before_apply: Callable[[], None] = lambda: None
        self.after_apply: Callable[[str, DeviceId, dict[str, str]], None] = lambda *_: None
        self.rules_served = True
        self.rules_down = False
        self.writes: list[tuple[float, str, dict[str, str]]] = []
        self._versions = itertools.count(1)
        self._uids = itertools.count(1)

    # -- changes by others

    def allocate(
        self, name: str, *results: AllocationResult, node: str = "node-1", uid: str = ""
    ) -> str:
        """Allocate a claim, creating it if necessary; returns its UID."""
        known = next((s for s in self.claims.values() if s.claim.name == name), None)
        uid = known.claim.uid if known else uid or f"uid-{next(self._uids)}"
        claim = ClaimInUse(
            "ns", name, ClaimUID(uid), results, node=node, allocated_at=self.clock.now()
        )
        self.claims[uid] = Stored(claim, next(self._versions))
        self._changed(uid)
        return uid

    def deallocate(self, uid: str) -> None:
        claim = self.claims[uid].claim
        bare = ClaimInUse(claim.namespace, claim.name, claim.uid)
        self.claims[uid] = Stored(bare, next(self._versions))
        self._changed(uid)

    def delete_claim(self, uid: str) -> None:
        del self.claims[uid]
        self.events.append((CLAIMS, uid))

    def set(self, uid: str, where: DeviceId, kind: str, status: str) -> None:
        """Another field manager sets a condition of a device that is not shared."""
        stored = self.claims[uid]
        condition = Condition(kind, status, "Agent", "", self.clock.now())
        stored.conditions[where, None, kind] = condition, "agent"
        self.touch(uid)

    def touch(self, uid: str) -> None:
        """Change another field, such as a label."""
        self.claims[uid].version = next(self._versions)
        self._changed(uid)

    def _changed(self, uid: str) -> None:
        self.events.append((CLAIMS, self.claims[uid].read()))

    def status(self, uid: str, where: DeviceId, kind: str) -> str:
        """Empty if the condition is not set."""
        found = self._condition(uid, where, kind)
        return found.status if found else ""

    def reason(self, uid: str, where: DeviceId, kind: str) -> str:
        found = self._condition(uid, where, kind)
        return found.reason if found else ""

    def message(self, uid: str, where: DeviceId, kind: str) -> str:
        found = self._condition(uid, where, kind)
        return found.message if found else ""

    def _condition(self, uid: str, where: DeviceId, kind: str) -> Condition | None:
        """Of the claim's first share, if the device is shared."""
        stored = self.claims[uid]
        share = next((r.share_id for r in stored.claim.results if r.device_id == where), None)
        found = stored.conditions.get((where, share, kind))
        return found[0] if found else None

    # -- requests of the operator

    def _check_available(self) -> None:
        if self.down:
            raise ApiUnavailable("no response")

    def read(self, claim: ClaimReference) -> CurrentClaim:
        self._check_available()
        stored = self.claims.get(claim.uid)
        if stored is None:
            raise ApiNotFound(f"no claim {claim}")
        return CurrentClaim(stored.read(), str(stored.version))

    def apply_conditions(
        self, where: DeviceId, current: CurrentClaim, entries: Sequence[DeviceStatus]
    ) -> CurrentClaim:
        self._check_available()
        self.before_apply()
        if self.forbidden:
            raise ApiForbidden("403")
        stored = self.claims.get(current.claim.uid)
        if stored is None or str(stored.version) != current.version:
            raise ApiConflict("the claim has changed")
        self._apply(stored, where, entries)
        if self.lost_responses:
            self.lost_responses -= 1
            raise ApiUnavailable("the response was lost")
        return CurrentClaim(stored.read(), str(stored.version))

    def _apply(self, stored: Stored, where: DeviceId, entries: Sequence[DeviceStatus]) -> None:
        manager = f"dragoman {where}"
        allocated = {(r.driver, r.pool, r.device) for r in stored.claim.results}
        applied = {}
        for entry in entries:
            if (entry.driver, entry.pool, entry.device) not in allocated:
                raise ApiInvalid("must be an allocated device in the claim")
            for condition in entry.conditions:
                key = where, entry.share_id, condition.type
                before = stored.conditions.get(key)
                if before and before[1] != manager and before[0].status != condition.status:
                    raise ConditionConflict(f"conflict with {before[1]}")
                applied[key] = condition, before[1] if before else manager
        owned = {key for key, entry in stored.conditions.items() if entry[1] == manager}
        for key in owned - applied.keys():
            del stored.conditions[key]
        stored.conditions |= {k: v for k, v in applied.items() if v[1] == manager}
        stored.version = next(self._versions)
        statuses = {kind: condition.status for (_, _, kind), (condition, _) in applied.items()}
        self.writes.append((self.clock.seconds, stored.claim.uid, statuses))
        self.after_apply(stored.claim.uid, where, statuses)
        self._changed(stored.claim.uid)

    def create(self, taint: TemporaryTaint) -> bool:
        self._check_available()
        if self.rules_down:
            raise ApiUnavailable("rules cannot be written")
        if not self.rules_served:
            return False
        if taint.name not in self.rules:
            self.rules[taint.name] = taint
            self.events.append((RULES, taint))
        return True

    def delete(self, name: str, uid: str) -> None:
        self._check_available()
        if self.rules.pop(name, None) is not None:
            self.events.append((RULES, uid))


@dataclass
class Item:
    """A device that the fabric attaches to a node. It is attached from the time ``ready_at`` on."""

    device: DeviceId
    node: str
    owner: AttachmentOwner
    ready_at: float


class Fabric:
    """The fake fabric. ``faults`` has the faults of the next calls, one for each call."""

    EXTERNAL_CONDITIONS: Sequence[str] = (EXTERNAL,)

    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        self.items: list[Item] = []
        self.latency = 3.0
        #: How long a detach takes, in the background, from its first call.
        self.wipe_seconds = 0.0
        #: When the wipe of each device ends.
        self.wipes: dict[DeviceId, float] = {}
        self.faults: deque[str] = deque()
        self.delayed: list[tuple[float, Item]] = []
        self.broken: set[DeviceId] = set()
        self.unverified = False
        self.while_verifying: Callable[[], None] = lambda: None
        self.while_attaching: Callable[[], None] = lambda: None
        self.on_removal: Callable[[Item], None] = lambda _: None
        self.calls: list[tuple[float, str, DeviceId]] = []
        self.requests: list[AttachRequest] = []

    def _run_delayed(self) -> None:
        due = [item for at, item in self.delayed if at <= self.clock.seconds]
        self.delayed = [entry for entry in self.delayed if entry[0] > self.clock.seconds]
        self.items += due

    def _find(self, where: DeviceId, owner: AttachmentOwner) -> list[Item]:
        return [item for item in self.items if item.device == where and item.owner == owner]

    def attach(self, request: AttachRequest, timeout: float) -> AttachProgress:
        self._run_delayed()
        self.calls.append((self.clock.seconds, "attach", request.device))
        self.requests.append(request)
        self.while_attaching()
        fault = self.faults.popleft() if self.faults else ""
        if fault == "lose":
            raise RetryLater("no response")
        if request.device in self.broken or fault == "fail":
            raise AttachFailed("PortDown", f"port of {request.device.device} is down")
        if fault == "crash":
            raise KeyError("bug")
        if any(i.device == request.device and i.owner != request.owner for i in self.items):
            raise RetryLater("attached for another claim")
        existing = self._find(request.device, request.owner)
        keep = [item for item in existing if item.node == request.node][:1]
        surplus = {id(item) for item in existing if not keep or item is not keep[0]}
        self.items = [item for item in self.items if id(item) not in surplus]
        for item in existing:
            if id(item) in surplus:
                self.on_removal(item)
        if not keep:
            item = Item(
                request.device, request.node, request.owner, self.clock.seconds + self.latency
            )
            if fault == "late":
                self.delayed.append((self.clock.seconds + 60.0, item))
                raise RetryLater("timeout")
            self.items += [item, replace(item)] if fault == "twice" else [item]
            return AttachProgress(False, "requested")
        return AttachProgress(keep[0].ready_at <= self.clock.seconds, "attaching")

    def verify(self, request: AttachRequest, timeout: float) -> None:
        self.calls.append((self.clock.seconds, "verify", request.device))
        self.while_verifying()
        if self.unverified:
            raise RetryLater("link is not up")

    def detach(self, where: DeviceId, owner: AttachmentOwner, timeout: float) -> AttachProgress:
        self._run_delayed()
        self.calls.append((self.clock.seconds, "detach", where))
        if self.faults and self.faults.popleft():
            raise RetryLater("no response")
        if self._find(where, owner):
            wiped_at = self.wipes.setdefault(where, self.clock.seconds + self.wipe_seconds)
            if self.clock.seconds < wiped_at:
                return AttachProgress(False, "wiping")
            del self.wipes[where]
        for item in self._find(where, owner):
            self.items.remove(item)
            self.on_removal(item)
        return AttachProgress(True)

    def list_attachments(self, timeout: float) -> Sequence[Attachment]:
        self._run_delayed()
        if self.faults and self.faults[0] == "lose":
            self.faults.popleft()
            raise RetryLater("no response")
        return [Attachment(item.device, item.node, item.owner) for item in self.items]

    def attached(self, where: DeviceId) -> list[tuple[str, str]]:
        """Claim UID and node of each complete attachment."""
        self._run_delayed()
        return [
            (item.owner.uid, item.node)
            for item in self.items
            if item.device == where and item.ready_at <= self.clock.seconds
        ]


class SimulationHarness:
    """The controller, which can be restarted, with the fake API server and the fake fabric."""

    def __init__(self, limits: Limits | None = None) -> None:
        self.clock = Clock()
        self.server = Server(self.clock)
        self.fabric = Fabric(self.clock)
        #: The attachers of other drivers, from the next restart on.
        self.other_fabrics: dict[DriverName, Fabric] = {}
        self.limits = limits or Limits()
        #: Name of the claim and reason.
        self.events: list[tuple[str, str]] = []
        #: By reason: the text of the last Event.
        self.notes: dict[str, str] = {}
        #: Whether the controller has asked to run before its pause ends.
        self.is_woken = False
        self.exported = Metrics()
        self.leading = True
        #: The UIDs of claims whose events are held back, while those of other claims arrive.
        self.delayed: set[str] = set()
        self._held_back: list[tuple[str, object]] = []
        #: By UID of a claim.
        self.evicting_taints: dict[str, str] = {}
        #: The UIDs of the claims whose pod is bound.
        self.bound: set[str] = set()
        #: The rules of drains, by UID.
        self.drains: dict[str, DeviceTaintRule] = {}
        self.submitted: deque[Callable[[], None]] = deque()
        self.controller = self._create({DRIVER: self.fabric})

    def _create(
        self, attachers: Mapping[DriverName, Attacher], namespaces: Iterable[str] = ()
    ) -> AttachmentController:
        dependencies = Dependencies(
            claims=self.server,
            rules=self.server,
            events=self,
            metrics=self.exported,
            clock=self.clock,
            submit_for=lambda _, work: self.submitted.append(work),
            submit=self.submitted.append,
            evicting_taint=lambda uid: self.evicting_taints.get(uid, ""),
            has_bound_pod=lambda uid: uid in self.bound,
            may_write=lambda: self.leading,
            wake=self._wake,
        )
        return AttachmentController(attachers, dependencies, self.limits, CLUSTER, namespaces)

    def _wake(self) -> None:
        self.is_woken = True

    def restart(self, namespaces: Iterable[str] = (), *, attaching: bool = True) -> None:
        """Lose all state and running calls, then read all objects."""
        self.submitted.clear()
        self.server.events.clear()
        self._held_back.clear()
        attachers = {DRIVER: self.fabric, **self.other_fabrics}
        self.controller = self._create(attachers if attaching else {}, namespaces)
        for stored in self.server.claims.values():
            self.controller.update(stored.read())
        for taint in self.server.rules.values():
            self._update_rule(taint)
        for rule in self.drains.values():
            self.controller.update(rule)

    def drain(self, where: DeviceId) -> None:
        """Taint a device as a DeviceMaintenance does."""
        name = f"{MAINTENANCE_RULE_PREFIX}{where.device}"
        spec = RuleSpec(
            DeviceTaint(MAINTENANCE_KEY, "NoSchedule", "m"), DeviceTaintSelector(*where)
        )
        self.drains[name] = DeviceTaintRule(Metadata(name=name, uid=name), spec)
        self.controller.update(self.drains[name])

    def undrain(self) -> None:
        self.controller.remove(RULES, list(self.drains))
        self.drains.clear()

    def held(self) -> list[str]:
        """The names of the devices that have a hold."""
        return sorted(taint.device.device for taint in self.server.rules.values() if taint.is_hold)

    def add_other_driver(self) -> Fabric:
        """Restart with a second attacher, for OTHER_DRIVER; returns its fabric."""
        self.other_fabrics[OTHER_DRIVER] = Fabric(self.clock)
        self.restart()
        return self.other_fabrics[OTHER_DRIVER]

    def _update_rule(self, taint: TemporaryTaint) -> None:
        rule = taint_rule(taint)
        metadata = replace(rule.metadata, uid=f"uid of {taint.name}")
        self.controller.update(replace(rule, metadata=metadata))

    def deliver(self) -> None:
        """Pass the changes on the server to the controller, in order for each object."""
        self.server.events.extendleft(reversed(self._held_back))
        self._held_back.clear()
        while self.server.events:
            plural, item = self.server.events.popleft()
            if getattr(item, "uid", item) in self.delayed:
                self._held_back.append((plural, item))
            elif isinstance(item, ClaimInUse):
                self.controller.update(item)
            elif isinstance(item, TemporaryTaint):
                self._update_rule(item)
            else:
                self.controller.remove(plural, [str(item)])

    def run_due(self) -> float:
        """Run all work that is due now; returns seconds until the next."""
        for _ in range(1000):
            self.deliver()
            self.is_woken = False
            pause = self.controller.run_due().seconds
            if not self.submitted and not self.server.events and pause > 0:
                return pause
            while self.submitted:
                self.submitted.popleft()()
        raise AssertionError("the controller never pauses")

    def run(self, seconds: float) -> None:
        end = self.clock.seconds + seconds
        while True:
            pause = self.run_due()
            if self.clock.seconds + pause >= end:
                break
            self.clock.seconds += pause
        self.clock.seconds = end
        self.run_due()

    def record(self, subject: Subject, kind: str, reason: str, note: str) -> None:
        self.events.append((subject.name, reason))
        self.notes[reason] = note

    @property
    def metrics(self) -> dict[str, float]:
        return values(self.exported)


def result(
    name: str,
    *more: str,
    share: str | None = None,
    admin: bool = False,
    driver: DriverName = DRIVER,
    failures: tuple[str, ...] = (FAILED,),
) -> AllocationResult:
    """A device with the operator's conditions, and ``more`` binding conditions."""
    return AllocationResult(
        "r",
        driver,
        POOL,
        DeviceName(name),
        binding_conditions=(READY, *more),
        binding_failure_conditions=failures,
        share_id=share,
        admin_access=admin or None,
    )
