"""The conformance checks judge a driver that switches its devices."""

import contextlib
import uuid
from dataclasses import replace

import pytest

from dra_sandbox.checks import suite
from dra_sandbox.checks.outcomes import Result
from dra_sandbox.checks.trial import Settings, Trial
from dra_sandbox.sandbox import Sandbox
from dra_testing.sample_drivers import switching_cards as cards

pytestmark = pytest.mark.slow


@contextlib.contextmanager
def trial_of(driver, folder, **more):
    settings = Settings(
        driver,
        {"folder": str(folder)},
        hardware=lambda _: cards.hardware(folder),
        reset_hardware=lambda _: cards.reset_hardware(folder),
        **more,
    )
    with Sandbox.start(f"c{uuid.uuid4().hex[:8]}", **suite.SANDBOX) as sandbox:
        yield Trial(sandbox, settings)


EVICTING = {
    "a switched card is not found": (cards.Hidden, "restart"),
    "the same at a reboot": (cards.Hidden, "reboot"),
    "the taint is soon lifted": (cards.EvictsAtStart, "restart"),
}


@pytest.mark.parametrize(("driver", "check"), EVICTING.values(), ids=EVICTING)
def test_a_taint_that_evicts_a_running_pod_fails(tmp_path, driver, check):
    with trial_of(driver, tmp_path) as trial:
        result = suite.run(trial, check)
    assert result.outcome == "failed"
    assert ":NoExecute, which evicts the pod of its running claim" in result.message


HARMLESS = {
    "NoSchedule": (cards.Busy, {}),
    "tolerated": (cards.Evicts, {"tolerations": [{"operator": "Exists", "effect": "NoExecute"}]}),
}


@pytest.mark.parametrize(("driver", "fields"), HARMLESS.values(), ids=HARMLESS)
def test_a_taint_that_evicts_nothing_passes(tmp_path, driver, fields):
    with trial_of(driver, tmp_path, request=fields) as trial:
        assert suite.run(trial, "reboot") == Result("reboot", "passed")


def test_device_files_may_be_renumbered_in_a_reboot(tmp_path):
    with trial_of(cards.Switch, tmp_path) as trial:
        assert suite.run(trial, "reboot") == Result("reboot", "passed")


def test_a_device_file_must_not_be_lost_in_a_reboot(tmp_path):
    with trial_of(cards.LosesFile, tmp_path) as trial:
        message = suite.run(trial, "reboot").message
    assert message.startswith("prepare after a reboot leaves the container without /dev/switch1")


def test_checks_wait_for_a_released_device(tmp_path):
    with trial_of(cards.Wipes, tmp_path) as trial:
        for check in ("unknown-claim", "two-devices", "admin-access", "restart"):
            assert suite.run(trial, check) == Result(check, "passed")


def test_a_device_that_never_returns_is_awaited_only_once(tmp_path):
    with trial_of(cards.NeverReturns, tmp_path) as trial:
        assert suite.run(trial, "slices").outcome == "passed"
        trial.settings = replace(trial.settings, timeout=3)
        assert suite.run(trial, "unknown-claim").outcome == "skipped"
        trial.settings = replace(trial.settings, timeout=10_000)
        assert suite.run(trial, "unknown-claim").outcome == "skipped"
