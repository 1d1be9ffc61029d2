"""An eviction controller in virtual time, and the objects that its tests need."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

from dra_core.control.eviction import Cause
from dra_core.errors import (
    DraError,
)
from dra_core.model.claims import AllocationResult, Consumer
from dra_core.model.objects import Metadata
from dra_core.model.reduced import ClaimInUse, Pod, PodClaim
from dra_core.model.taints import (
    DeviceTaint,
    DeviceTaintRule,
    DeviceTaintSelector,
    DeviceToleration,
    RuleSpec,
)
from dra_core.names import ClaimUID, DeviceName, DriverName, PodUID, PoolName
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import Store
from dra_operator.eviction.controller import EvictionController, Limits
from dra_operator.process.interfaces import Dependencies, Mode, Subject
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import PODS
from dra_testing.programs.metric_values import total, values

T0 = datetime(2026, 1, 1, 12, 0, tzinfo=UTC)
DRIVER, POOL = DriverName("a.example.com"), PoolName("p")
UNLIMITED: dict[str, Any] = {"pods_per_second": 1000.0, "pool_share": 1.0, "hold_share": 1.0}


class Harness:
    """An eviction controller with a virtual clock and a fake API server."""

    def __init__(self, submit_attempt=lambda work: work(), **limits: Any) -> None:
        self.seconds = 0.0
        #: Seconds, call and pod.
        self.calls: list[tuple[float, str, str]] = []
        #: UID of the object and reason.
        self.events: list[tuple[str, str]] = []
        self.notes: list[str] = []
        self.exported = Metrics()
        #: Returns the error that a call raises.
        self.errors: dict[str, Callable[[], DraError | None]] = {}
        self.mode: Mode | None = Mode.EVICT
        self.leading = True
        self.taint_exists = True
        self.resyncs = 0
        self.woken = False
        self.store = Store(ClusterCache(self.now), self.exported)
        self.controller = EvictionController(
            self.store,
            Dependencies(
                pods=self,
                taints=self,
                events=self,
                metrics=self.exported,
                clock=self,
                submit=lambda work: work(),
                submit_attempt=submit_attempt,
                mode=lambda: self.mode,
                may_write=lambda: self.leading,
                wake=self._wake,
                request_resync=self._request_resync,
            ),
            Limits(**(UNLIMITED | limits)),
        )

    def now(self) -> datetime:
        return T0 + timedelta(seconds=self.seconds)

    def monotonic(self) -> float:
        return 1000.0 + self.seconds

    def _call(self, name: str, pod: Pod) -> None:
        self.calls.append((self.seconds, name, pod.uid))
        error = self.errors.get(name, lambda: None)()
        if error is not None:
            raise error

    def evict(self, pod: Pod, *, dry_run: bool = False) -> None:
        assert not dry_run
        self._call("evict", pod)

    def set_disruption_target(self, pod: Pod, message: str) -> None:
        self.notes.append(message)
        self._call("set condition", pod)

    def delete(self, pod: Pod) -> None:
        self._call("delete", pod)

    def has_taint(self, cause: Cause) -> bool:
        return self.taint_exists and cause.taint in self.store.cluster.taints_of(cause.device)

    def record(self, subject: Subject, kind: str, reason: str, note: str) -> None:
        self.events.append((subject.uid, reason))
        self.notes.append(f"{kind} {note}")

    @property
    def metrics(self) -> dict[str, float]:
        return values(self.exported)

    def _request_resync(self) -> None:
        self.resyncs += 1

    def _wake(self) -> None:
        self.woken = True

    def update(self, *items: Any) -> None:
        for item in items:
            self.store.update(item)

    def remove_pods(self, *uids: str) -> None:
        self.store.remove(PODS, uids)

    def run(self, seconds: float) -> None:
        """Run the main loop for this long."""
        end = self.seconds + seconds
        for _ in range(10_000):
            self.woken = False
            pause = self.controller.run_due().seconds
            pause = 0.0 if self.woken else max(pause, 0.001)
            if self.seconds + pause > end:
                self.seconds = end
                assert not total(self.exported.unexpected_errors_total), "a bug was only logged"
                return
            self.seconds += pause
        raise AssertionError("the main loop never pauses")

    @property
    def evicted(self) -> list[str]:
        return [uid for _, name, uid in self.calls if name == "evict"]

    def times(self, call: str = "evict") -> list[float]:
        return [round(at, 2) for at, name, _ in self.calls if name == call]


def a_pod(uid: str = "u1", **other: Any) -> Pod:
    return replace(Pod("ns", f"pod-{uid}", PodUID(uid), (PodClaim("c"),), node="n"), **other)


def shutting_down(uid: str, **other: Any) -> Pod:
    """After an eviction."""
    return a_pod(uid, deleting=True, evicted=True, **other)


def a_claim(*users: str, device: str = "d", **other: Any) -> ClaimInUse:
    toleration = other.pop("toleration", None)
    result = AllocationResult(
        "r", DRIVER, POOL, DeviceName(device), tolerations=(toleration,) if toleration else ()
    )
    consumers = tuple(Consumer("pods", f"pod-{user}", user) for user in users)
    return replace(ClaimInUse("ns", "c", ClaimUID("c1"), (result,), consumers), **other)


def another_claim(user: str, *tolerations: DeviceToleration) -> ClaimInUse:
    """Claim x on device e."""
    result = AllocationResult("r", DRIVER, POOL, DeviceName("e"), tolerations=tolerations)
    return replace(a_claim(user), name="x", uid=ClaimUID("c2"), results=(result,))


def a_rule(uid: str = "r1", since: float = 0.0, **selector: Any) -> DeviceTaintRule:
    taint = DeviceTaint("k", "NoExecute", "", T0 + timedelta(seconds=since))
    return DeviceTaintRule(
        Metadata(name=uid, uid=uid), RuleSpec(taint, DeviceTaintSelector(**selector))
    )


def a_rule_with_key(key: str, since: float = 0.0) -> DeviceTaintRule:
    """Another taint than that of :func:`a_rule`, on all devices."""
    rule = a_rule(key, since)
    return replace(rule, spec=replace(rule.spec, taint=replace(rule.spec.taint, key=key)))


def for_seconds(seconds: int | None) -> DeviceToleration:
    return DeviceToleration("k", "Exists", effect="NoExecute", toleration_seconds=seconds)


def shared(harness: Harness, *uids: str, **pod: Any) -> None:
    """Pods that share a claim."""
    harness.update(a_claim(*uids), *(a_pod(uid, **pod) for uid in uids))


def tainted(*uids: str, **limits: Any) -> Harness:
    """With pods that share a claim, whose device has a taint."""
    harness = Harness(**limits)
    shared(harness, *uids)
    harness.update(a_rule())
    return harness
