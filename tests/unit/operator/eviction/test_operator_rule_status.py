"""The condition EvictionInProgress of rules, in virtual time."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import ClassVar

import pytest
import structlog.testing

from dra_core.errors import ApiConflict, ApiError, ApiInvalid, ApiNotFound, ApiUnavailable
from dra_core.model.objects import Condition, Metadata
from dra_core.model.taints import DeviceTaint, DeviceTaintRule, DeviceTaintSelector, RuleSpec
from dra_operator.cache.cluster import RulePreview
from dra_operator.eviction import rule_conditions
from dra_operator.eviction.rule_conditions import EvictionProgress
from dra_operator.eviction.rule_status import IN_TREE, RuleStatusWriter
from dra_operator.process.interfaces import RuleCondition, Subject
from dra_operator.process.metrics import Metrics

T0 = datetime(2026, 1, 1, tzinfo=UTC)


def a_rule(name: str = "r", effect: str = "NoExecute") -> DeviceTaintRule:
    taint = DeviceTaint("example.com/bad", effect)
    return DeviceTaintRule(Metadata(name=name, uid=f"uid-{name}", generation=1), RuleSpec(taint))


class Harness:
    """A writer of conditions with a virtual clock and a fake API server."""

    FIELD_MANAGER: ClassVar[str] = "ours"

    def __init__(self, *rules: DeviceTaintRule) -> None:
        self.seconds = 0.0
        self.cached = list(rules or (a_rule(),))
        self.current = EvictionProgress()
        self.stored: dict[str, RuleCondition] = {
            rule.metadata.name: RuleCondition(rule.metadata.uid, 1) for rule in self.cached
        }
        self.writes: list[tuple[float, str, Condition, bool]] = []
        self.previews = 0
        self.errors: dict[str, ApiError] = {}
        self.in_tree_evictor_is_off = False
        self.invalidations = 0
        self.events: list[tuple[str, str, str, str]] = []
        self.store_is_current = True
        self.writer = RuleStatusWriter(
            self, self, self, Metrics(), self, events=self, is_current=self._is_current
        )

    def _is_current(self, _rule: DeviceTaintRule) -> bool:
        return self.store_is_current

    def now(self) -> datetime:
        return T0 + timedelta(seconds=self.seconds)

    def monotonic(self) -> float:
        return self.seconds

    def rules(self) -> list[DeviceTaintRule]:
        return self.cached

    def progress(self, rule: str) -> EvictionProgress:  # noqa: ARG002
        return self.current

    def preview(self, rule: DeviceTaintRule) -> RulePreview:  # noqa: ARG002
        self.previews += 1
        return RulePreview(published=8, allocated=3, pods=3, namespaces=1)

    def read(self, name: str) -> RuleCondition:
        if "read" in self.errors:
            raise self.errors["read"]
        return self.stored[name]

    def apply(self, name: str, uid: str, condition: Condition, *, force: bool) -> None:
        if "apply" in self.errors:
            raise self.errors["apply"]
        found = self.stored[name]
        assert found.uid == uid
        self.stored[name] = replace(found, condition=condition, manager=self.FIELD_MANAGER)
        self.writes.append((self.seconds, name, condition, force))

    def invalidate(self) -> None:
        self.invalidations += 1

    def record(self, subject: Subject, kind: str, reason: str, note: str) -> None:
        self.events.append((str(subject), kind, reason, note))

    def run(self, seconds: int, may_write: bool = True) -> None:
        for _ in range(seconds):
            self.writer.write_due(may_write)
            self.seconds += 1.0

    @property
    def conditions(self) -> list[tuple[float, str, str]]:
        return [(at, c.status, c.reason) for at, _, c, _ in self.writes]


def test_an_evicted_pod_is_counted_once() -> None:
    harness = Harness()
    harness.current = EvictionProgress(pending=1, namespaces=1)
    harness.run(2)
    harness.current = EvictionProgress(terminating=1, namespaces=1)
    harness.run(15)
    harness.current = EvictionProgress(terminated=1)
    harness.run(30)
    assert harness.conditions == [
        (0.0, "True", "PodsPendingEviction"),
        (10.0, "True", "PodsPendingEviction"),
        (20.0, "False", "Completed"),
    ]
    assert [c.message for _, _, c, _ in harness.writes] == [
        "1 pod in 1 namespace pending eviction.",
        "1 pod in 1 namespace pending eviction; terminating: 1.",
        "1 pod evicted, none pending.",
    ]
    assert all(c.observed_generation == 1 for _, _, c, _ in harness.writes)


def test_a_new_leader_does_not_report_its_own_count_as_the_total() -> None:
    harness = Harness()
    harness.current = EvictionProgress(pending=2, namespaces=1, terminated=8)
    harness.run(1)
    harness.writer = RuleStatusWriter(harness, harness, harness, Metrics(), harness, events=harness)
    harness.current = EvictionProgress(pending=1, namespaces=1, terminated=1)
    harness.run(1)
    harness.current = EvictionProgress(terminated=2)
    harness.run(10)
    assert [c.message for _, _, c, _ in harness.writes] == [
        "2 pods in 1 namespace pending eviction; terminated: 8.",
        "1 pod in 1 namespace pending eviction.",
        "No pods pending eviction.",
    ]


def test_a_leader_that_returns_does_not_report_its_own_count_as_the_total():
    harness = Harness()
    harness.current = EvictionProgress(pending=9, namespaces=1, terminated=1)
    harness.run(1)
    harness.run(30, may_write=False)
    harness.current = EvictionProgress(terminated=2)
    harness.run(1)
    assert harness.stored["r"].condition.message == "No pods pending eviction."


def test_the_condition_is_written_every_ten_seconds_at_most() -> None:
    harness = Harness()
    for left in range(100, -1, -1):
        harness.current = EvictionProgress(left * 10, 5, 7, (100 - left) * 10)
        harness.run(1)
    assert [at for at, _, _, _ in harness.writes] == [10.0 * n for n in range(11)]
    assert harness.writes[3][2].message == (
        "705 pods in 7 namespaces pending eviction; terminating: 5; terminated: 300."
    )


def test_the_condition_of_a_new_or_changed_rule_is_written_immediately() -> None:
    harness = Harness()
    harness.run(3)
    assert harness.conditions == [(0.0, "False", "NotStarted")]
    rule = harness.cached[0]
    spec = RuleSpec(DeviceTaint("example.com/other", "NoExecute"))
    harness.cached = [replace(rule, metadata=replace(rule.metadata, generation=2), spec=spec)]
    harness.stored["r"] = replace(harness.stored["r"], generation=2)
    harness.run(1)
    assert harness.conditions[1:] == [(3.0, "False", "NotStarted")]
    assert harness.writes[1][2].observed_generation == 2
    harness.cached.append(a_rule("new"))
    harness.stored["new"] = RuleCondition("uid-new", 1)
    harness.run(1)
    assert harness.writes[2][:2] == (4.0, "new")


def test_the_transition_time_changes_with_the_status_only() -> None:
    harness = Harness()
    for number in (3, 2, 1):
        harness.current = EvictionProgress(pending=number, namespaces=1)
        harness.run(10)
    harness.current = EvictionProgress(terminated=3)
    harness.run(10)
    times = [c.last_transition_time for _, _, c, _ in harness.writes]
    assert times == [T0, T0, T0, T0 + timedelta(seconds=30)]


def test_effect_none_gives_a_preview_once_a_minute() -> None:
    harness = Harness(a_rule(effect="None"))
    harness.run(130)
    assert harness.conditions == [(0.0, "False", "NoEffect")]
    assert harness.writes[0][2].message == (
        "8 published devices and 3 allocated devices selected; effect NoExecute would evict "
        "3 pods in 1 namespace."
    )
    assert harness.previews == 3


def test_rules_with_other_effects_evict_no_pods() -> None:
    harness = Harness(a_rule(effect="NoSchedule"))
    harness.run(1)
    assert harness.conditions == [(0.0, "False", "OtherEffect")]


@pytest.mark.parametrize("effect", ["NoExecute", "None"])
def test_unsupported_fields_are_reported_once(effect: str) -> None:
    rule = a_rule(effect=effect)
    selector = DeviceTaintSelector(unknown={"deviceClassName": "gpu"})
    harness = Harness(replace(rule, spec=replace(rule.spec, selector=selector)))
    with structlog.testing.capture_logs() as logs:
        harness.run(10, may_write=False)
        assert harness.events == []
        harness.run(100)
        harness.run(10, may_write=False)
        harness.run(1)
    assert [entry["event"] for entry in logs] == ["rule not supported"] * 2
    ((subject, kind, reason, note),) = harness.events
    assert (subject, kind, reason) == (
        "DeviceTaintRule r",
        "Warning",
        "DeviceTaintRuleNotSupported",
    )
    assert "does not support deviceSelector.deviceClassName: select devices by driver" in note
    assert harness.conditions == [(10.0, "False", "NotSupported")]


def test_each_unsupported_rule_is_reported_and_again_when_its_fields_change():
    def unsupported(name, field):
        rule = a_rule(name)
        selector = DeviceTaintSelector(unknown={field: "x"})
        return replace(rule, spec=replace(rule.spec, selector=selector))

    harness = Harness(a_rule("plain"), unsupported("a", "selectors"), unsupported("b", "selectors"))
    harness.run(2)
    harness.cached[2] = unsupported("b", "deviceClassName")
    harness.run(2)
    assert [subject.split()[1] for subject, *_ in harness.events] == ["a", "b", "b"]


def test_the_condition_of_a_held_rule_names_the_annotation() -> None:
    harness = Harness()
    harness.current = EvictionProgress(pending=40, namespaces=2, held=True)
    harness.run(1)
    assert harness.conditions == [(0.0, "True", "Held")]
    message = harness.writes[0][2].message
    assert 'evicts no pod until it has the annotation dragoman/confirmed: "true"' in message


def test_a_held_rule_without_pods_stays_held_for_the_next_leader():
    harness = Harness()
    harness.current = EvictionProgress(held=True)
    harness.run(1)
    assert harness.conditions == [(0.0, "False", "Held")]


def test_a_new_leader_reports_the_total_if_it_has_evicted_all_pods_itself():
    harness = Harness()
    idle = Condition(rule_conditions.TYPE, "False", "NotStarted", "No pods to evict.", T0, 1)
    harness.stored["r"] = RuleCondition("uid-r", 1, idle, "ours")
    harness.current = EvictionProgress(terminated=2)
    harness.run(1)
    assert harness.stored["r"].condition.message == "2 pods evicted, none pending."


def test_a_restart_keeps_conditions_and_completes_evictions() -> None:
    harness = Harness()
    done = Condition(
        rule_conditions.TYPE, "False", "Completed", "5 pods evicted, none pending.", T0, 1
    )
    harness.stored["r"] = RuleCondition("uid-r", 1, done, "ours")
    harness.run(20)
    assert harness.writes == []
    begun = Condition(rule_conditions.TYPE, "True", "PodsPendingEviction", "1 pod …", T0, 1)
    harness.stored["r"] = RuleCondition("uid-r", 1, begun, "ours")
    harness.run(1, may_write=False)
    harness.run(1)
    assert [reason for _, _, reason in harness.conditions] == ["Completed"]


def test_a_changed_rule_does_not_keep_the_result_of_its_earlier_spec():
    rule = a_rule()
    harness = Harness(replace(rule, metadata=replace(rule.metadata, generation=2)))
    done = Condition(rule_conditions.TYPE, "False", "Completed", "5 pods evicted.", T0, 1)
    harness.stored["r"] = RuleCondition("uid-r", 2, done, "ours")
    harness.run(1)
    assert harness.conditions == [(0.0, "False", "NotStarted")]


def test_a_spec_that_the_store_has_not_seen_is_not_called_finished():
    harness = Harness()
    harness.stored["r"] = RuleCondition("uid-r", generation=2)
    harness.run(20)
    assert harness.writes == []


def test_only_an_instance_that_evicts_writes_conditions() -> None:
    harness = Harness()
    harness.current = EvictionProgress(pending=1, namespaces=1)
    harness.run(30, may_write=False)
    assert harness.writes == []


def test_probe_rules_get_no_condition() -> None:
    harness = Harness(a_rule("dragoman-probe-0123", effect="None"))
    harness.run(1)
    assert harness.writes == []


def foreign(writer: str, at: datetime = T0 - timedelta(minutes=1)) -> RuleCondition:
    old = Condition(rule_conditions.TYPE, "True", "PodsPendingEviction", "3 pods", at, 1)
    return RuleCondition("uid-r", 1, old, writer)


@pytest.mark.parametrize(
    ("found", "off", "owner"),
    [
        (foreign("kubectl"), True, "kubectl"),
        (foreign(""), True, "an unknown field manager"),
        (foreign(IN_TREE), False, "the device taint eviction controller"),
    ],
)
def test_conditions_of_other_field_managers_are_kept(found, off, owner):
    harness = Harness()
    harness.in_tree_evictor_is_off = off
    harness.stored["r"] = found
    with structlog.testing.capture_logs() as logs:
        harness.run(30)
    (warning,) = logs
    assert warning["reason"].startswith(f"the condition belongs to {owner}")
    assert harness.writes == []
    assert harness.stored["r"] == found


def test_a_condition_of_an_in_tree_evictor_that_is_off_is_overwritten() -> None:
    harness = Harness()
    harness.in_tree_evictor_is_off = True
    harness.stored["r"] = foreign(IN_TREE)
    harness.run(1)
    ((_, _, condition, force),) = harness.writes
    assert force
    assert condition.reason == "Completed"


def test_a_recent_condition_of_the_in_tree_evictor_invalidates_the_mode() -> None:
    harness = Harness()
    harness.in_tree_evictor_is_off = True
    harness.stored["r"] = foreign(IN_TREE, at=T0 + timedelta(seconds=1))
    harness.run(1)
    assert harness.writes == []
    assert harness.invalidations == 1


def test_errors_are_retried_except_conflicts() -> None:
    harness = Harness()
    harness.errors["apply"] = ApiConflict("409: another manager")
    harness.run(1)
    harness.errors = {"read": ApiUnavailable("down")}
    harness.current = EvictionProgress(pending=1, namespaces=1)
    harness.run(20)
    assert harness.writes == []
    harness.errors = {}
    harness.run(10)
    assert [reason for _, _, reason in harness.conditions] == ["PodsPendingEviction"]


def test_a_condition_that_is_refused_has_an_event() -> None:
    harness = Harness()
    harness.errors["apply"] = ApiInvalid("400: no")
    harness.run(1)
    assert [event[2:] for event in harness.events] == [("DeviceTaintRuleStatusRefused", "400: no")]


def test_a_rule_that_is_gone_or_replaced_gets_no_condition() -> None:
    harness = Harness()
    harness.errors["read"] = ApiNotFound("gone")
    harness.run(1)
    harness.errors = {}
    harness.stored["r"] = RuleCondition("another", 1)
    harness.current = EvictionProgress(pending=1, namespaces=1)
    harness.run(20)
    assert harness.writes == []


def test_a_rule_is_not_finished_while_the_store_may_lack_a_pod() -> None:
    harness = Harness()
    harness.store_is_current = False
    harness.run(6)
    harness.store_is_current = True
    harness.run(14)
    assert harness.conditions == [(7.0, "False", "NotStarted")]


@pytest.mark.parametrize(
    ("effect", "pending", "reason"),
    [("NoExecute", 1, "PodsPendingEviction"), ("NoSchedule", 0, "OtherEffect")],
)
def test_a_condition_that_no_further_pod_can_refute_does_not_wait_for_the_store(
    effect, pending, reason
):
    harness = Harness(a_rule(effect=effect))
    harness.store_is_current = False
    harness.current = EvictionProgress(pending=pending, namespaces=pending)
    harness.run(1)
    assert [written for _, _, written in harness.conditions] == [reason]


def test_a_bug_with_one_rule_affects_no_other_and_is_retried() -> None:
    harness = Harness(a_rule("odd"), a_rule("plain"))
    odd = harness.stored.pop("odd")
    harness.run(1)
    harness.stored["odd"] = odd
    harness.run(10)
    assert [(at, name) for at, name, _, _ in harness.writes] == [(0.0, "plain"), (10.0, "odd")]
