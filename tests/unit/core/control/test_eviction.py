"""Which pods are evicted and when, and why others are not."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from dra_core.control.eviction import avoidable_cause, combine, decide, outlasts
from dra_core.model.claims import AllocationResult, Consumer
from dra_core.model.devices import DeviceId
from dra_core.model.reduced import ClaimInUse, Controller, Pod, PodClaim
from dra_core.model.taints import DeviceTaint, DeviceToleration
from dra_core.names import ClaimUID, DeviceName, DriverName, PodUID, PoolName
from dra_core.pools.taints import EffectiveTaint, TaintSource, TolerationSemantics

T0 = datetime(2026, 1, 1, 12, 0, tzinfo=UTC)
KEY = "example.com/bad"
RULE = TaintSource("DeviceTaintRule", "r", "u-r")


def after(seconds: float) -> datetime:
    return T0 + timedelta(seconds=seconds)


def a_taint(key: str = KEY, since: datetime = T0, effect: str = "NoExecute") -> EffectiveTaint:
    return EffectiveTaint(DeviceTaint(key, effect, "", since), RULE, since)


def tolerating(key: str = KEY, seconds: int | None = None) -> DeviceToleration:
    return DeviceToleration(key, "Exists", effect="NoExecute", toleration_seconds=seconds)


def result(device: str, *tolerations: DeviceToleration) -> AllocationResult:
    driver, pool = DriverName("a.example.com"), PoolName("p")
    return AllocationResult("r", driver, pool, DeviceName(device), tolerations=tolerations)


def a_pod(name: str = "web", uid: str = "u1", **other: object) -> Pod:
    made = Pod("ns", name, PodUID(uid), (PodClaim("c"),), node="n")
    return replace(made, **other)  # type: ignore[arg-type]


def pods(*uids: str) -> tuple[Consumer, ...]:
    return tuple(Consumer("pods", f"pod-{uid}", uid) for uid in uids)


def a_claim(*results: AllocationResult, **other: object) -> ClaimInUse:
    made = ClaimInUse("ns", "c", ClaimUID("u-c"), results or (result("d"),), pods("u1"))
    return replace(made, **other)  # type: ignore[arg-type]


def evict_at(
    claim: ClaimInUse,
    pod: Pod,
    taints: dict[str, Sequence[EffectiveTaint]],
    **how: TolerationSemantics,
) -> datetime | None:
    def taints_of(device: DeviceId) -> Sequence[EffectiveTaint]:
        return taints.get(device.device, ())

    (decision,) = decide(claim, [pod], taints_of, **how)
    return decision.evict_at


@pytest.mark.parametrize(
    ("taints", "tolerations", "at"),
    [
        ([], [], None),
        ([a_taint(effect="NoSchedule")], [], None),
        ([a_taint()], [], after(0)),
        ([a_taint(since=after(90))], [], after(90)),
        ([a_taint()], [tolerating(seconds=60)], after(60)),
        ([a_taint()], [tolerating(seconds=300), tolerating(seconds=60)], after(60)),
        ([a_taint()], [tolerating()], None),
        ([a_taint()], [tolerating(seconds=-5)], after(0)),
        ([a_taint(), a_taint("b")], [tolerating(seconds=600)], after(0)),
        ([a_taint(), a_taint("b", after(10))], [tolerating(seconds=600)], after(10)),
        ([a_taint(), a_taint("b", after(700))], [tolerating(seconds=600)], after(600)),
        ([a_taint(), a_taint("b")], [tolerating(), tolerating("b", 30)], after(30)),
        ([a_taint(), a_taint("b")], [tolerating(), tolerating("b")], None),
    ],
)
def test_the_earliest_taint_that_is_not_tolerated_counts(
    taints: list[EffectiveTaint], tolerations: list[DeviceToleration], at: datetime | None
) -> None:
    assert evict_at(a_claim(result("d", *tolerations)), a_pod(), {"d": taints}) == at


def test_each_device_has_tolerations_of_its_own() -> None:
    both = a_claim(result("d", tolerating()), result("e"))
    assert evict_at(both, a_pod(), {"d": [a_taint()], "e": [a_taint()]}) == T0
    assert evict_at(both, a_pod(), {"d": [a_taint()]}) is None
    assert evict_at(both, a_pod(), {"other": [a_taint()]}) is None


def test_a_taint_also_evicts_pods_with_admin_access() -> None:
    assert (
        evict_at(a_claim(replace(result("d"), admin_access=True)), a_pod(), {"d": [a_taint()]})
        == T0
    )


def test_the_semantics_of_an_empty_effect_can_be_chosen() -> None:
    claim = a_claim(result("d", DeviceToleration(KEY, "Exists")))
    assert evict_at(claim, a_pod(), {"d": [a_taint()]}) is None
    assert (
        evict_at(
            claim, a_pod(), {"d": [a_taint()]}, semantics=TolerationSemantics(empty_effect=False)
        )
        == T0
    )


MADE = (PodClaim("c", generated=True),)
BY_POD = Controller("", "Pod", "web", "u1")
BY_GROUP = Controller("scheduling.k8s.io", "PodGroup", "g", "u-g")
GROUP = (Consumer("podgroups", "g", "u-g", api_group="scheduling.k8s.io"),)


@pytest.mark.parametrize(
    ("pod", "claim", "why"),
    [
        (a_pod(), a_claim(), ""),
        (a_pod(deleting=True), a_claim(), "is being deleted already"),
        (a_pod(finished=True), a_claim(), "has finished"),
        (a_pod(node=""), a_claim(), "is not on a node yet"),
        (a_pod(claims=(PodClaim("other"),)), a_claim(), "does not use claim ns/c"),
        (a_pod(claims=()), a_claim(), "does not use claim ns/c"),
        (a_pod(namespace="elsewhere"), a_claim(), "does not use claim ns/c"),
        (a_pod(), a_claim(reserved_for=()), "is not in status.reservedFor of claim ns/c"),
        # The pod's successor under the same name.
        (a_pod(uid="u2"), a_claim(), "is not in status.reservedFor of claim ns/c"),
        (a_pod(uid="u2", claims=MADE), a_claim(controller=BY_POD), "which was generated for"),
        (a_pod(claims=MADE), a_claim(), "which was generated for another pod"),
        (a_pod(claims=MADE), a_claim(controller=BY_POD), ""),
        (a_pod(claims=(*MADE, PodClaim("c"))), a_claim(), ""),
        (a_pod(group="g", claims=MADE), a_claim(controller=BY_GROUP), ""),
        (
            a_pod(group="h", claims=MADE),
            a_claim(controller=BY_GROUP),
            "was generated for another pod",
        ),
        pytest.param(
            a_pod(group="g", claims=MADE),
            a_claim(controller=replace(BY_GROUP, api_group="example.com")),
            "was generated for another pod",
            id="owned by a PodGroup of another API",
        ),
        pytest.param(
            a_pod(group="g", claims=MADE),
            a_claim(controller=replace(BY_GROUP, kind="Workload")),
            "was generated for another pod",
            id="owned by a namesake of its PodGroup",
        ),
        (a_pod(uid="u9", group="g"), a_claim(reserved_for=GROUP), ""),
        (a_pod(uid="u9", group="h"), a_claim(reserved_for=GROUP), "is not in status.reservedFor"),
        (a_pod(uid="u9"), a_claim(reserved_for=GROUP), "is not in status.reservedFor"),
        (
            a_pod(uid="u9", group="g"),
            a_claim(reserved_for=(Consumer("podgroups", "g", "u-g", api_group="example.com"),)),
            "is not in status.reservedFor",
        ),
        (
            a_pod(uid="u9", group="g"),
            a_claim(reserved_for=(replace(GROUP[0], resource="workloads"),)),
            "is not in status.reservedFor",
        ),
    ],
)
def test_which_pods_are_evicted(pod: Pod, claim: ClaimInUse, why: str) -> None:
    (decision,) = decide(claim, [pod], lambda _: [a_taint()])
    assert (decision.evict_at is None) == bool(why), decision
    assert why in decision.reason


def test_each_pod_of_a_shared_claim_gets_a_decision_with_a_reason() -> None:
    claim = a_claim(result("d", tolerating(seconds=60)), reserved_for=pods("u1", "u2", "u3"))
    several = [a_pod(uid=uid) for uid in ("u1", "u2", "u3", "u4")]
    found = decide(claim, several, lambda _: [a_taint()])
    assert [v.evict_at for v in found] == [after(60), after(60), after(60), None]
    assert found[0].reason == (
        "example.com/bad:NoExecute of DeviceTaintRule r on a.example.com/p/d (claim c) is "
        "tolerated for 60 s"
    )
    assert found[3].reason == "pod is not in status.reservedFor of claim ns/c"


def test_the_reason_names_the_tolerated_taint() -> None:
    (kept,) = decide(a_claim(result("d", tolerating())), [a_pod()], lambda _: [a_taint()])
    assert kept.reason.endswith("is tolerated without limit")
    (clean,) = decide(a_claim(), [a_pod()], lambda _: [])
    assert clean.reason == "no device of claim ns/c has a NoExecute taint"


def test_the_earliest_eviction_of_all_claims_counts() -> None:
    pod = a_pod(claims=(PodClaim("c"), PodClaim("late"), PodClaim("clean")))
    taints = {"d": [a_taint()], "e": [a_taint(since=after(30))]}
    claims = [
        a_claim(result("e"), name="late"),
        a_claim(result("f"), name="clean"),
        a_claim(result("d", tolerating(seconds=10))),
    ]
    decisions = [v for c in claims for v in decide(c, [pod], lambda d: taints.get(d.device, []))]
    combined = combine(pod, decisions)
    assert combined.evict_at == after(10)
    assert [cause.claim for cause in combined.causes] == ["c", "late"]


def test_a_pod_without_tainted_devices_is_not_evicted() -> None:
    pod = a_pod()
    assert combine(pod, []).evict_at is None
    (decision,) = decide(a_claim(), [pod], lambda _: [])
    assert combine(pod, [decision]) == decision


@pytest.mark.parametrize(
    ("generated", "owner", "is_kept"),
    [(False, None, True), (True, None, False), (True, "Pod", False), (True, "PodGroup", True)],
)
def test_which_claims_outlast_their_pod(generated, owner, is_kept):
    claim = a_claim(controller=Controller("", owner, "web", "u1") if owner else None)
    assert outlasts(claim, a_pod(claims=(PodClaim("c", generated),))) is is_kept


def test_a_generated_claim_does_not_outlast_a_pod_that_also_has_a_named_one():
    pod = a_pod(claims=(*MADE, PodClaim("shared")))
    assert not outlasts(a_claim(controller=BY_POD), pod)


def test_a_named_claim_outlasts_a_pod_that_also_has_a_generated_one():
    pod = a_pod(claims=(PodClaim("c"), PodClaim("own", generated=True)))
    assert outlasts(a_claim(), pod)


def test_the_reason_why_a_pod_stays_is_about_its_tainted_claim():
    pod = a_pod(claims=(PodClaim("clean"), PodClaim("c")))
    decisions = [
        *decide(a_claim(name="clean"), [pod], lambda _: []),
        *decide(a_claim(reserved_for=()), [pod], lambda _: [a_taint()]),
    ]
    assert combine(pod, decisions).reason == "pod is not in status.reservedFor of claim ns/c"


@pytest.mark.parametrize(
    ("taint", "tolerations", "is_avoidable"),
    [
        pytest.param(a_taint(), [], True, id="not tolerated"),
        pytest.param(a_taint(), [tolerating("other")], True, id="another taint is tolerated"),
        pytest.param(a_taint(), [tolerating("other"), tolerating()], False, id="tolerated"),
        pytest.param(a_taint(), [tolerating(seconds=0)], False, id="toleration has expired"),
        pytest.param(a_taint(effect="NoSchedule"), [], False, id="evicts nobody"),
    ],
)
def test_a_new_allocation_avoids_only_evicting_taints_that_the_scheduler_minds(
    taint, tolerations, is_avoidable
):
    claim = a_claim(result("healthy"), result("d", *tolerations))
    cause = avoidable_cause(claim, lambda device: [taint] if device.device == "d" else [])
    assert (cause is not None) is is_avoidable
