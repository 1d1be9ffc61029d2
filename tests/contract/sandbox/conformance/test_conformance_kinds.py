"""The conformance checks try each kind of device, and check_crashes agrees with a real SIGKILL."""

import contextlib
import uuid

import pytest

from dra_driver import testing
from dra_driver.testing.crash_histories import HistoryRunner
from dra_driver.testing.hardware_calls import HardwareCalls
from dra_driver.testing.interruptions import Call, Event, History
from dra_sandbox.checks import suite
from dra_sandbox.checks.outcomes import CallFailed, Result
from dra_sandbox.checks.trial import Settings, Trial
from dra_sandbox.sandbox import Sandbox
from dra_testing.sample_drivers import acme
from dra_testing.sample_drivers import partition_drivers as drivers

pytestmark = pytest.mark.slow

HALF = "card-0-half-0"
BOTH_KINDS = f"kinds of device: card-0, {HALF}"


@contextlib.contextmanager
def trial_of(driver, tmp_path, **more):
    folder = tmp_path / "hardware"
    folder.mkdir()
    settings = Settings(
        driver,
        {"folder": str(folder)},
        hardware=lambda _: acme.state(folder),
        reset_hardware=lambda _: acme.reset(folder),
        **more,
    )
    with (
        Sandbox.start(f"c{uuid.uuid4().hex[:8]}", **suite.SANDBOX) as sandbox,
        contextlib.closing(Trial(sandbox, settings)) as trial,
    ):
        yield trial


def test_the_manuals_driver_passes_all_checks(tmp_path):
    with trial_of(drivers.Sound, tmp_path) as trial:
        results = {name: suite.run(trial, name) for name in suite.CHECKS}
    assert [result for result in results.values() if result.outcome == "failed"] == []
    for name in ("prepare", "unprepare", "prepare-twice", "admin-access"):
        assert results[name] == Result(name, "passed", BOTH_KINDS)


SLIPS = {
    "typo": (drivers.Typo, "prepare", "prepare fails"),
    "no release": (drivers.NeverDestroys, "unprepare", "leaves the hardware set up"),
    "made anew": (drivers.GivesANewId, "prepare-twice", "changes the container edits"),
    "a second engine": (drivers.StartsAnotherEngine, "prepare-twice", "once more"),
    "a monitor destroys": (drivers.MonitorDestroys, "admin-access", "adminAccess"),
}


@pytest.mark.parametrize(("driver", "check", "text"), SLIPS.values(), ids=SLIPS)
def test_a_slip_in_the_code_for_partitions_fails(tmp_path, driver, check, text):
    with trial_of(driver, tmp_path) as trial:
        result = suite.run(trial, check)
    assert result.outcome == "failed"
    assert result.message.startswith(f"with a device like {HALF}: ")
    assert text in result.message


def test_a_kind_that_the_request_does_not_select_is_left_alone(tmp_path):
    whole = {"cel": {"expression": "device.attributes[device.driver].halves == 2"}}
    with trial_of(drivers.Typo, tmp_path, request={"selectors": [whole]}) as trial:
        assert suite.run(trial, "prepare") == Result("prepare", "passed")


def test_a_kind_with_too_few_devices_is_named(tmp_path):
    with trial_of(drivers.ManySizes, tmp_path, request={"count": 2}) as trial:
        result = suite.run(trial, "prepare")
    assert result.outcome == "passed"
    assert result.message.startswith("kinds of device: size-1, size-2; skipped for size-3, size-4")


def test_a_kind_that_was_withdrawn_for_another_is_awaited(tmp_path):
    with trial_of(drivers.WithdrawsTheOtherKind, tmp_path) as trial:
        result = suite.run(trial, "prepare")
    assert result.outcome == "failed"
    assert result.message.startswith("with a device like vfio: prepare fails")


def test_the_kinds_beyond_the_limit_are_named(tmp_path):
    with trial_of(drivers.ManySizes, tmp_path) as trial:
        result = suite.run(trial, "prepare")
    assert result.warning.startswith("the limit of 8 kinds leaves out size-9, size-10;")


MOMENTS = {
    "before create_partition": (Call.PREPARE, 1),
    "after create_partition": (Call.PREPARE, 2),
    "before start_engine": (Call.PREPARE, 3),
    "after start_engine": (Call.PREPARE, 4),
    "before destroy_partition": (Call.UNPREPARE, 1),
    "after destroy_partition": (Call.UNPREPARE, 2),
}


def simulated_kill(driver, folder, where):
    """Returns the hardware at the driver's next start, and after the recovery."""
    states_at_start = []

    class Watched(driver):
        def __init__(self, context):
            super().__init__(context)
            states_at_start.append(acme.state())

    (folder / "hardware").mkdir(parents=True)
    node = testing.Node(Watched, folder, {"folder": str(folder / "hardware")})
    calls = HardwareCalls(drivers.CHANGES)
    call, moment = MOMENTS[where]
    runner = HistoryRunner(
        node,
        calls,
        new_claim=lambda: node.claim(HALF),
        neighbour=None,
        hardware=acme.state,
        reset_hardware=acme.reset,
        use=lambda _: None,
        error=OSError(),
    )
    with calls.patched(), contextlib.suppress(AssertionError):
        runner.run(History(call, Event.KILL, moment))
    return states_at_start[1], acme.state()


def real_kill(trial, tmp_path, where):
    folder = tmp_path / "hardware"
    call, _ = MOMENTS[where]
    claim = trial.allocate(only=[device for device in trial.devices() if device.device == HALF])
    if call is Call.UNPREPARE:
        trial.prepare(claim)
    (tmp_path / "trap").write_text(where)
    with pytest.raises(CallFailed):
        trial.unprepare(claim.reference) if call is Call.UNPREPARE else trial.prepare(claim, "kill")
    assert not (tmp_path / "trap").exists()
    after_kill = acme.state(folder)
    trial.claims.delete(claim)
    trial.restart()
    # The driver recovers by itself, without a call of the kubelet.
    assert trial.wait(lambda: not list(trial.plugin_dir.glob(f"claims/{claim.reference.uid}.*")))
    after_recovery = acme.state(folder)
    acme.reset(folder)
    return after_kill, after_recovery


@pytest.mark.parametrize(
    ("driver", "leaks"),
    [(drivers.Sound, 0), (drivers.CleansUpInFinally, 3)],
    ids=["sound", "leaky"],
)
def test_a_real_sigkill_leaves_the_same_hardware(tmp_path, monkeypatch, driver, leaks):
    monkeypatch.setattr(acme, "folder", acme.folder)
    with trial_of(driver, tmp_path) as trial, trial.running():
        real = {where: real_kill(trial, tmp_path, where) for where in MOMENTS}
    assert real == {where: simulated_kill(driver, tmp_path / where, where) for where in MOMENTS}
    assert sum(bool(left) for _, left in real.values()) == leaks


def test_the_constructor_knows_the_claims(tmp_path):
    with trial_of(drivers.NotesClaims, tmp_path) as trial, trial.running():
        notes = tmp_path / "notes"
        assert notes.read_text() == "False []"
        trial.prepare(trial.allocate())
        trial.restart()
        assert notes.read_text() == "False [('card-0', True)]"
