"""When the taint of an unhealthy device comes and goes."""

import itertools
import json
from unittest.mock import Mock

import pytest

from dra_core.errors import StorageError
from dra_driver.api import Health
from dra_driver.health.faults import Faults
from dra_driver.linux import files

GPU = ("node", "gpu-0")
GOOD, UNKNOWN = Health("Healthy"), Health("Unknown")
BAD = Health("Unhealthy", "hot", "NoSchedule", "xid-48")


def history(faults, reports):
    """Whether the device is tainted after each report; they come every 10 s."""
    found = []
    for number, report in enumerate(reports):
        faults.update({GPU}, {GPU: report}, 10.0 * number)
        found.append(GPU in faults.tainted())
    return found


@pytest.fixture
def faults(tmp_path):
    return Faults(tmp_path / "health.json", 20.0)


def test_the_taint_comes_at_once_and_goes_after_an_unbroken_recovery(faults):
    reports = [GOOD, BAD, GOOD, GOOD, UNKNOWN, GOOD, GOOD, GOOD]
    assert history(faults, reports) == [False, *[True] * 6, False]


@pytest.mark.parametrize(("report", "is_tainted"), [(GOOD, False), (UNKNOWN, True)])
def test_a_taint_that_was_lifted_on_a_full_disk_does_not_return_with_a_restart(
    faults, tmp_path, monkeypatch, report, is_tainted
):
    history(faults, [BAD])
    monkeypatch.setattr(files, "write_atomically", Mock(side_effect=StorageError("full")))
    faults.update({GPU}, {("node", "other"): BAD}, 0.0)
    history(faults, [report] * 3)
    assert (GPU in Faults(tmp_path / "health.json", 20.0).tainted()) is is_tainted


def test_with_the_effect_none_nothing_is_tainted_and_no_file_is_written(faults, tmp_path):
    assert history(
        faults, [Health("Unhealthy", effect=None), Health("Healthy", effect="NoExecute")]
    ) == [0, 0]
    assert not list(tmp_path.iterdir())


def test_a_flapping_device_stays_tainted_also_if_the_driver_restarts_in_between(tmp_path):
    tainted = []
    for _ in range(20):
        tainted += history(Faults(tmp_path / "health.json", 20.0), [BAD, *[GOOD] * 6])
    assert [state for state, _ in itertools.groupby(tainted)] == [True, False, True, False, True]


@pytest.mark.parametrize(
    ("reports", "taint"),
    [
        ("thermal:NoSchedule xid-79:NoSchedule", "xid-79:NoSchedule"),
        ("thermal:NoSchedule xid-79:NoExecute", "xid-79:NoExecute"),
        ("thermal:NoExecute xid-79:NoSchedule", "xid-79:NoExecute"),
        ("xid-79:NoSchedule xid-13:None", "xid-79:NoSchedule"),
        ("xid-13:None xid-31:None", "xid-31:None"),
    ],
)
@pytest.mark.parametrize("restart", [False, True])
def test_a_taint_names_the_current_fault_and_never_gets_weaker(tmp_path, reports, taint, restart):
    path = tmp_path / "health.json"
    faults = Faults(path, 20.0)
    for value, effect in (report.split(":") for report in reports.split()):
        faults = Faults(path, 20.0) if restart else faults
        history(faults, [Health("Unhealthy", "", effect, value)])
    for cause in (faults.tainted()[GPU], Faults(path, 20.0).tainted()[GPU]):
        assert f"{cause.value}:{cause.effect}" == taint


def test_a_value_that_differs_in_each_check_is_not_published_in_a_loop(faults):
    values = set()
    for number in range(50):
        faults.update({GPU}, {GPU: Health("Unhealthy", "", "NoSchedule", number)}, number / 10)
        values.add(faults.tainted()[GPU].value)
    assert len(values) == 3


def test_the_file_of_an_earlier_release_keeps_its_taint_until_another_fault(tmp_path):
    (tmp_path / "health.json").write_text(
        '{"version": 1, "faults": [{"pool": "node", "device": "gpu-0", "relapses": 0, '
        '"effect": "NoSchedule", "value": "thermal"}]}'
    )
    faults = Faults(tmp_path / "health.json", 20.0)
    assert faults.tainted()[GPU].value == "thermal"
    history(faults, [BAD])
    assert faults.tainted() == {GPU: BAD}


def test_a_vanished_device_is_forgotten_after_an_hour_and_an_unreported_one_never(faults):
    other = ("node", "gpu-1")
    faults.update({GPU, other}, {GPU: BAD, other: BAD}, 0.0)
    faults.update({other}, {}, 3000.0)
    assert faults.tainted().keys() == {GPU, other}
    faults.update({other}, {}, 4000.0)
    assert faults.tainted().keys() == {other}


@pytest.mark.parametrize("text", ["", "[]", '{"version": 2}', '{"version": 1, "faults": [7]}'])
def test_a_damaged_file_does_not_stop_the_checks(tmp_path, text):
    (tmp_path / "health.json").write_text(text)
    assert history(Faults(tmp_path / "health.json", 20.0), [GOOD, BAD]) == [False, True]


@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted"])
@pytest.mark.parametrize(
    ("reports", "stays"),
    [
        pytest.param([Health("Unhealthy")], False, id="the default"),
        pytest.param([BAD], True, id="an explicit NoSchedule"),
        pytest.param([Health("Unhealthy"), BAD], True, id="the default, then explicit"),
        pytest.param([BAD, Health("Unhealthy", value="b")], True, id="explicit, then the default"),
        pytest.param(
            [Health("Unhealthy", "", "None"), Health("Unhealthy")], False, id="after None"
        ),
    ],
)
def test_only_a_default_taint_ends_when_the_device_is_omitted(
    faults, tmp_path, reports, stays, restarts
):
    history(faults, reports)
    if restarts:
        faults = Faults(tmp_path / "health.json", 20.0)
    faults.update({GPU}, {GPU: UNKNOWN}, 100.0, omitted={GPU})
    faults.update({GPU}, {GPU: UNKNOWN}, 119.0, omitted={GPU})
    assert GPU in faults.tainted()

    faults.update({GPU}, {GPU: UNKNOWN}, 120.0, omitted={GPU})

    assert (GPU in faults.tainted()) is stays


def test_a_taint_that_outlasts_an_omission_is_stored_so_that_a_rollback_keeps_it(faults, tmp_path):
    faults.names_healthy_devices = True

    history(faults, [Health("Unhealthy")])

    stored = json.loads((tmp_path / "health.json").read_text())
    assert stored["version"] == 1
    assert "default" not in stored["faults"][0]


def test_without_a_taint_a_restart_lets_a_driver_change_to_reporting_only_faults(faults, tmp_path):
    faults.names_healthy_devices = True
    history(faults, [BAD, GOOD, GOOD, GOOD])

    assert not Faults(tmp_path / "health.json", 20.0).names_healthy_devices


def test_a_taint_that_only_the_former_instance_has_cleared_is_stored_again(faults, tmp_path):
    history(faults, [BAD])
    successor = Faults(tmp_path / "health.json", 20.0)
    (tmp_path / "health.clear").write_text("node/gpu-0")
    assert history(faults, [UNKNOWN]) == [False]

    assert history(successor, [UNKNOWN]) == [True]

    assert GPU in Faults(tmp_path / "health.json", 20.0).tainted()


def test_the_former_instance_leaves_a_taint_that_only_its_successor_has(faults, tmp_path):
    other = ("node", "gpu-1")
    history(faults, [BAD])
    Faults(tmp_path / "health.json", 20.0).update({GPU, other}, {other: BAD}, 0.0)

    history(faults, [BAD])

    assert set(Faults(tmp_path / "health.json", 20.0).tainted()) == {GPU, other}


def test_a_lifted_taint_that_the_former_instance_stores_again_is_removed(faults, tmp_path):
    history(faults, [BAD])
    successor = Faults(tmp_path / "health.json", 20.0)
    assert history(successor, [GOOD] * 3) == [True, True, False]
    history(faults, [BAD])

    history(successor, [GOOD])

    assert not Faults(tmp_path / "health.json", 20.0).tainted()
