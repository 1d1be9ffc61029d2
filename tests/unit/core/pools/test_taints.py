"""The taints of a device, and how long they are tolerated."""

from __future__ import annotations

import math
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from dra_core.model.devices import DeviceId
from dra_core.model.objects import Metadata
from dra_core.model.reduced import SliceTaints
from dra_core.model.taints import (
    DeviceTaint,
    DeviceTaintRule,
    DeviceTaintSelector,
    DeviceToleration,
    RuleSpec,
)
from dra_core.names import DeviceName, DriverName, PoolName
from dra_core.pools.taints import (
    API_SEMANTICS,
    TolerationSemantics,
    is_no_execute,
    pool_taints,
    rule_taint,
    selects,
    single_device,
    tolerates,
    toleration_seconds,
    unsupported_fields,
)

T0 = datetime(2026, 1, 1, 12, 0, tzinfo=UTC)
SEEN = T0 + timedelta(hours=1)
TAINT = DeviceTaint("example.com/bad", "NoExecute", "yes", T0)
IN_TREE = TolerationSemantics(empty_effect=False)


def a_slice(
    generation: int = 1, count: int = 1, name: str = "s", **devices: DeviceTaint | None
) -> SliceTaints:
    names = {DeviceName(key): value for key, value in devices.items()}
    return SliceTaints(
        name=f"{generation}-{name}",
        uid=f"uid-{generation}-{name}",
        driver=DriverName("a.example.com"),
        pool=PoolName("p"),
        generation=generation,
        slice_count=count,
        devices=frozenset(names),
        taints={key: (value,) for key, value in names.items() if value},
    )


def keys(found: object) -> dict[str, list[str]]:
    assert isinstance(found, dict)
    return {device: [p.taint.key for p in placed] for device, placed in found.items()}


# -- slices
def test_only_taints_of_the_newest_generation_count() -> None:
    old, new = a_slice(1, d=TAINT), a_slice(2, d=replace(TAINT, key="new"))
    assert keys(pool_taints([new, old], None, SEEN)) == {"d": ["new"]}
    assert keys(pool_taints([old], None, SEEN)) == {"d": [TAINT.key]}
    assert pool_taints([], None, SEEN) == {}


def test_a_complete_generation_can_remove_taints() -> None:
    before = pool_taints([a_slice(1, d=TAINT)], None, SEEN)
    assert pool_taints([a_slice(1, d=TAINT), a_slice(2, d=None)], before, SEEN) == {}


def test_a_complete_generation_without_the_device_removes_its_taints() -> None:
    before = pool_taints([a_slice(1, d=TAINT)], None, SEEN)
    assert pool_taints([a_slice(1, d=TAINT), a_slice(2, e=None)], before, SEEN) == {}


@pytest.mark.parametrize("old_slice_exists", [True, False])
def test_a_device_missing_in_an_incomplete_generation_keeps_its_taints(
    old_slice_exists: bool,
) -> None:
    old = a_slice(1, d=TAINT, e=TAINT)
    before = pool_taints([old], None, SEEN)
    new = a_slice(2, 2, e=None)
    found = pool_taints([old, new] if old_slice_exists else [new], before, SEEN)
    assert keys(found) == {"d": [TAINT.key]}
    assert found[DeviceName("d")][0].source.name == "1-s"


def test_without_a_previous_state_a_missing_device_has_the_taints_of_the_older_generation() -> None:
    oldest = a_slice(1, d=replace(TAINT, key="oldest"), e=TAINT)
    older, new = a_slice(2, d=TAINT, e=None), a_slice(3, 2, f=TAINT)
    assert keys(pool_taints([new, older, oldest], None, SEEN)) == {
        "d": [TAINT.key],
        "f": [TAINT.key],
    }


def test_changes_of_old_slices_are_ignored_once_the_pool_is_known() -> None:
    before = pool_taints([a_slice(1, d=None)], None, SEEN)
    late = a_slice(1, d=TAINT)  # changed after the first slice of the new generation came
    assert pool_taints([late, a_slice(2, 2, e=None)], before, SEEN) == {}


def test_a_pool_with_more_slices_than_expected_is_complete() -> None:
    before = {DeviceName("gone"): pool_taints([a_slice(1, d=TAINT)], None, SEEN)[DeviceName("d")]}
    current = [a_slice(1, 1, "s", d=None), a_slice(1, 1, "t", e=None)]
    assert pool_taints(current, before, SEEN) == {}


def test_of_slices_with_the_same_device_the_last_by_name_counts() -> None:
    slices = [
        a_slice(1, 9, name, d=replace(TAINT, key=key), **{f"own-{name}": None})
        for name, key in (("b", "second"), ("a", "first"))
    ]
    slices.append(a_slice(1, 9, "z", e=TAINT))
    for order in (slices, slices[::-1]):
        assert keys(pool_taints(iter(order), None, SEEN)) == {"d": ["second"], "e": [TAINT.key]}


def test_a_taint_without_a_time_counts_from_when_it_was_first_seen() -> None:
    bare = replace(TAINT, time_added=None)
    first = pool_taints([a_slice(1, d=bare)], None, SEEN)
    assert first[DeviceName("d")][0].since == SEEN
    later = SEEN + timedelta(minutes=5)
    again = pool_taints([a_slice(2, d=bare)], first, later)
    assert again[DeviceName("d")][0].since == SEEN
    other = pool_taints([a_slice(2, d=replace(bare, value="other"))], first, later)
    assert other[DeviceName("d")][0].since == later
    timed = pool_taints([a_slice(2, d=TAINT)], first, later)
    assert timed[DeviceName("d")][0].since == T0


# -- rules
DEVICE = DeviceId(DriverName("a.example.com"), PoolName("p"), DeviceName("d"))


@pytest.mark.parametrize(
    ("selector", "selected"),
    [
        (None, False),
        (DeviceTaintSelector(), True),
        (DeviceTaintSelector(driver="a.example.com"), True),
        (DeviceTaintSelector(driver="b.example.com"), False),
        (DeviceTaintSelector(driver=""), False),
        (DeviceTaintSelector(pool="p", device="d"), True),
        (DeviceTaintSelector(pool="p", device="e"), False),
        (DeviceTaintSelector(pool="q", device="d"), False),
        (DeviceTaintSelector("a.example.com", "p", "d"), True),
        (DeviceTaintSelector("b.example.com", "p", "d"), False),
        (DeviceTaintSelector(unknown={"deviceClassName": "gpu"}), False),
        (DeviceTaintSelector("a.example.com", "p", "d", unknown={"later": {}}), False),
    ],
)
def test_the_selector_of_a_rule(selector: DeviceTaintSelector | None, selected: bool) -> None:
    assert selects(RuleSpec(TAINT, selector), DEVICE) is selected


@pytest.mark.parametrize(
    ("selector", "device"),
    [
        (DeviceTaintSelector("a.example.com", "p", "d"), DEVICE),
        (None, None),
        (DeviceTaintSelector(pool="p", device="d"), None),
        (DeviceTaintSelector(driver="a.example.com", device="d"), None),
        (DeviceTaintSelector(driver="a.example.com", pool="p"), None),
    ],
)
def test_a_rule_names_a_single_device_only_by_all_three_names(selector, device):
    assert single_device(RuleSpec(TAINT, selector)) == device


def test_a_rule_with_unknown_fields_selects_nothing() -> None:
    selector = DeviceTaintSelector(unknown={"selectors": []})
    spec = RuleSpec(TAINT, DeviceTaintSelector(), unknown={"nodeSelector": {}})
    assert not selects(spec, DEVICE)
    assert unsupported_fields(spec) == ["nodeSelector"]
    assert unsupported_fields(RuleSpec(TAINT, selector)) == ["deviceSelector.selectors"]
    assert unsupported_fields(RuleSpec(TAINT)) == []


def a_rule(taint: DeviceTaint, created: datetime | None = None) -> DeviceTaintRule:
    return DeviceTaintRule(Metadata(name="r", uid="u", creation_timestamp=created), RuleSpec(taint))


def test_a_rule_without_a_time_counts_from_its_creation() -> None:
    bare = replace(TAINT, time_added=None)
    created = T0 - timedelta(minutes=1)
    assert rule_taint(a_rule(TAINT, created), SEEN).since == T0
    assert rule_taint(a_rule(bare, created), SEEN).since == created
    assert rule_taint(a_rule(bare), SEEN).since == SEEN


@pytest.mark.parametrize(
    ("effect", "evicting"),
    [("NoExecute", True), ("NoSchedule", False), ("None", False), ("Later", False), ("", False)],
)
def test_only_no_execute_evicts(effect: str, evicting: bool) -> None:
    assert is_no_execute(rule_taint(a_rule(replace(TAINT, effect=effect)), SEEN)) is evicting


# -- tolerations
@pytest.mark.parametrize(
    ("toleration", "matches"),
    [
        (DeviceToleration(TAINT.key, "Exists"), True),
        (DeviceToleration(TAINT.key, "Equal", "yes"), True),
        (DeviceToleration(TAINT.key, "", "yes"), True),
        (DeviceToleration(TAINT.key, "Equal", "no"), False),
        (DeviceToleration(TAINT.key, "In", "yes"), False),
        (DeviceToleration(TAINT.key, "exists"), False),
        (DeviceToleration("other", "Exists"), False),
        (DeviceToleration("", "Exists"), True),
        (DeviceToleration("", "Equal", "yes"), False),
        (DeviceToleration(TAINT.key, "Exists", effect="NoExecute"), True),
        (DeviceToleration(TAINT.key, "Exists", effect="NoSchedule"), False),
        (DeviceToleration(TAINT.key, "Exists", effect="None"), False),
    ],
)
def test_which_tolerations_match(toleration: DeviceToleration, matches: bool) -> None:
    assert tolerates(toleration, TAINT) is matches


def for_seconds(seconds: int | None, effect: str = "NoExecute") -> DeviceToleration:
    return DeviceToleration(TAINT.key, "Exists", effect=effect, toleration_seconds=seconds)


@pytest.mark.parametrize(
    ("tolerations", "seconds"),
    [
        ([], 0.0),
        ([for_seconds(300)], 300.0),
        ([for_seconds(300), for_seconds(60)], 60.0),
        ([for_seconds(60), for_seconds(300)], 60.0),
        ([for_seconds(60), for_seconds(None)], math.inf),
        ([for_seconds(None)], math.inf),
        ([for_seconds(0)], 0.0),
        ([for_seconds(-5)], 0.0),
        ([for_seconds(-5), for_seconds(60)], 0.0),
        ([for_seconds(2**63 - 1)], math.inf),
        ([for_seconds(2**63 - 1), for_seconds(60)], 60.0),
        ([DeviceToleration("other", "Exists", effect="NoExecute")], 0.0),
        ([DeviceToleration("other", "Exists"), for_seconds(60)], 60.0),
    ],
)
def test_how_long_a_taint_is_tolerated(tolerations: list[DeviceToleration], seconds: float) -> None:
    assert toleration_seconds(tolerations, TAINT) == seconds


@pytest.mark.parametrize(
    ("tolerations", "api", "in_tree"),
    [
        ([for_seconds(None, effect="")], math.inf, 0.0),
        ([for_seconds(60, effect="")], 60.0, 0.0),
        ([for_seconds(60, effect=""), for_seconds(300)], 60.0, 300.0),
        ([for_seconds(None, effect=""), for_seconds(300)], math.inf, 300.0),
        ([for_seconds(None)], math.inf, math.inf),
    ],
)
def test_a_toleration_without_an_effect_depends_on_the_semantics(
    tolerations: list[DeviceToleration], api: float, in_tree: float
) -> None:
    assert toleration_seconds(tolerations, TAINT, API_SEMANTICS) == api
    assert toleration_seconds(tolerations, TAINT, IN_TREE) == in_tree
