"""Detection of the device taint eviction controller in mode auto, in virtual time."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest
import structlog.testing

from dra_core.errors import ApiError, ApiForbidden, ApiNotFound, ApiUnavailable
from dra_operator.eviction.mode import InTreeEvictorProbe, ModeSelector, find_obstacle
from dra_operator.process.interfaces import Mode
from dra_operator.process.metrics import Metrics
from dra_testing.programs.metric_values import values


class Server:
    """kube-controller-manager sets a condition on a probe rule after ``responds_after`` seconds."""

    def __init__(self) -> None:
        self.seconds = 0.0
        self.responds_after: float | None = None
        self.rules: dict[str, float] = {}
        self.created: list[str] = []
        self.errors: dict[str, ApiError] = {}
        self.exported = Metrics()
        self.term: int | None = 1
        self.changes = 0
        self.during: Callable[[], None] = lambda: None
        self.probe = InTreeEvictorProbe(self, self.monotonic, self.exported)

    def selector(self, mode: Mode = Mode.AUTO) -> ModeSelector:
        return ModeSelector(mode, self.probe, lambda: self.term, self.changed)

    def changed(self) -> None:
        self.changes += 1

    def monotonic(self) -> float:
        return self.seconds

    def pause(self, seconds: float) -> bool:
        self.seconds += seconds
        self.during()
        return True

    def _check(self, what: str) -> None:
        if what in self.errors:
            raise self.errors[what]

    def create(self) -> str:
        self._check("create")
        name = f"probe-{len(self.created) + 1}"
        self.created.append(name)
        self.rules[name] = self.seconds
        return name

    def has_condition(self, name: str) -> bool:
        self._check("has_condition")
        after = self.responds_after
        return after is not None and self.seconds >= self.rules[name] + after

    def delete(self, name: str) -> None:
        self._check("delete")
        if self.rules.pop(name, None) is None:
            raise ApiNotFound(name)

    def list_names(self) -> list[str]:
        self._check("list_names")
        return list(self.rules)

    @property
    def metrics(self) -> dict[str, float]:
        return values(self.exported)


def now(selector: ModeSelector) -> Mode | None:
    """Keeps mypy from inferring that the mode cannot change."""
    return selector.mode


@pytest.fixture
def server() -> Iterator[Server]:
    created = Server()
    yield created
    assert created.rules == {} or "delete" in created.errors, "all probe rules are deleted"


@pytest.mark.parametrize("after", [0.0, 2.0, 29.0])
def test_a_condition_on_the_first_probe_rule_selects_observe(server: Server, after: float) -> None:
    server.responds_after = after
    selector = server.selector()
    assert now(selector) is None, "undecided"
    selector.update("", server.pause)
    assert now(selector) is Mode.OBSERVE
    assert not selector.in_tree_evictor_is_off
    assert server.created == ["probe-1"]
    assert server.seconds == after
    assert str(selector) == (
        "auto: observe, because the device taint eviction controller of kube-controller-manager is "
        "running: it set a condition on a DeviceTaintRule that was created as a test"
    )
    assert {name for name, value in server.metrics.items() if value} == {
        "probes_total/running",
        "mode/observe",
    }


def test_evict_is_selected_after_two_probe_rules_without_a_condition(server: Server) -> None:
    selector = server.selector()
    seen = []
    server.during = lambda: seen.append(selector.mode)
    selector.update("", server.pause)
    assert set(seen) == {None}
    assert now(selector) is Mode.EVICT
    assert selector.in_tree_evictor_is_off
    assert server.created == ["probe-1", "probe-2"], "each probe has its own rule"
    assert server.seconds == 60.0
    assert "within 60 s it set no condition on 2 DeviceTaintRules" in str(selector)


def test_a_condition_on_the_second_probe_rule_selects_observe(server: Server) -> None:
    def start_late() -> None:
        if len(server.created) == 2:
            server.responds_after = 3.0

    server.during = start_late
    selector = server.selector()
    selector.update("", server.pause)
    assert now(selector) is Mode.OBSERVE


@pytest.mark.parametrize(
    ("rules", "errors", "reason"),
    [
        (
            "rules are not served",
            None,
            "kube-controller-manager cannot be detected: rules are not served",
        ),
        (
            "",
            ApiForbidden("403: not you"),
            "is not allowed to create a DeviceTaintRule as a test: 403: not you",
        ),
    ],
)
def test_an_undetectable_in_tree_evictor_selects_observe_with_a_hint(
    server: Server, rules: str, errors: ApiError | None, reason: str
) -> None:
    if errors is not None:
        server.errors["create"] = errors
    selector = server.selector()
    with structlog.testing.capture_logs() as logs:
        for _ in range(200):
            selector.update(rules, server.pause)
            server.seconds += 1.0
    assert now(selector) is Mode.OBSERVE
    assert reason in str(selector)
    (record,) = logs
    assert record["log_level"] == "warning"
    assert "--mode=evict" in record["hint"]
    assert "-device-taint-eviction-controller" in record["hint"]


def test_the_mode_is_detected_again_when_rules_become_available(server: Server) -> None:
    selector = server.selector()
    selector.update("not served", server.pause)
    assert now(selector) is Mode.OBSERVE
    selector.update("", server.pause)
    assert now(selector) is Mode.EVICT
    selector.update("not served", server.pause)
    assert now(selector) is Mode.OBSERVE, "and vice versa"


@pytest.mark.parametrize("call", ["list_names", "create", "has_condition"])
def test_the_mode_is_undecided_during_an_outage(server: Server, call: str) -> None:
    server.errors[call] = ApiUnavailable("down")
    selector = server.selector()
    selector.update("", server.pause)
    assert now(selector) is None
    del server.errors[call]
    selector.update("", server.pause)
    assert now(selector) is Mode.EVICT


def test_a_failed_detection_is_repeated_after_a_pause(server):
    server.errors["has_condition"] = ApiUnavailable("down")
    server.selector().update("", server.pause)
    assert server.seconds == 10


def test_a_granted_permission_to_create_rules_is_noticed_within_a_minute(server):
    server.errors["create"] = ApiForbidden("403: not you")
    selector = server.selector()
    selector.update("", server.pause)
    del server.errors["create"]
    server.seconds += 60
    selector.update("", server.pause)
    assert selector.mode is Mode.EVICT


def test_a_new_leader_detects_the_mode_again(server: Server) -> None:
    selector = server.selector()
    selector.update("", server.pause)
    assert now(selector) is Mode.EVICT
    server.term = None
    assert now(selector) is None
    assert str(selector) == "auto: undecided, not leading"
    selector.update("", server.pause)
    assert len(server.created) == 2, "only the leader probes"
    server.term = 2
    assert now(selector) is None
    server.responds_after = 1.0
    selector.update("", server.pause)
    assert now(selector) is Mode.OBSERVE


def test_losing_the_lease_interrupts_the_detection(server: Server) -> None:
    selector = server.selector()

    def lose() -> None:
        server.term = None if server.seconds > 5 else 1

    server.during = lose
    selector.update("", server.pause)
    assert now(selector) is None
    assert len(server.created) == 1
    assert server.metrics["probes_total/interrupted"] == 1


def test_the_mode_is_detected_again_after_an_hour_or_if_invalidated(server: Server) -> None:
    selector = server.selector()
    selector.update("", server.pause)
    for _ in range(10):
        selector.update("", server.pause)
    assert len(server.created) == 2
    server.seconds += 3600.0
    server.responds_after = 1.0
    selector.update("", server.pause)
    assert now(selector) is Mode.OBSERVE, "the device taint eviction controller was enabled"
    server.responds_after = None
    selector.invalidate()
    assert now(selector) is None, "undecided until the next detection"
    selector.update("", server.pause)
    assert now(selector) is Mode.EVICT


def test_probe_rules_of_an_instance_that_was_killed_are_deleted(server: Server) -> None:
    server.rules["left"] = 0.0
    server.selector().update("", server.pause)
    assert server.rules == {}


def test_a_probe_rule_that_cannot_be_deleted_does_not_affect_the_mode(server: Server) -> None:
    server.responds_after = 0.0
    server.errors["delete"] = ApiUnavailable("down")
    selector = server.selector()
    selector.update("", server.pause)
    assert now(selector) is Mode.OBSERVE


@pytest.mark.parametrize("mode", [Mode.EVICT, Mode.OBSERVE])
def test_a_configured_mode_is_not_detected(server: Server, mode: Mode) -> None:
    selector = server.selector(mode)
    selector.update("", server.pause)
    selector.update("", server.pause)
    assert now(selector) is mode
    assert not selector.in_tree_evictor_is_off
    assert str(selector) == mode.value
    assert server.created == []
    assert server.changes == 1, "reported once"
    assert server.metrics[f"mode/{mode.value}"] == 1


def test_the_in_tree_evictor_cannot_be_detected_before_1_37() -> None:
    obstacle = "before Kubernetes 1.37 the controller may run but ignore DeviceTaintRules"
    assert find_obstacle(36, "") == obstacle
    assert find_obstacle(37, "") == ""
    assert find_obstacle(37, "not served") == "not served"
    assert find_obstacle(36, "not served") == "not served"


def test_an_overdue_eviction_repeats_the_detection_every_three_minutes(server):
    server.responds_after = 0.0
    selector = server.selector()
    for second in range(400):
        server.seconds = second
        selector.update("", server.pause, is_overdue=True)
    assert len(server.created) == 3
    server.responds_after = None
    server.seconds = 600
    selector.update("", server.pause)
    assert selector.mode is Mode.OBSERVE
    selector.update("", server.pause, is_overdue=True)
    assert selector.mode is Mode.EVICT
