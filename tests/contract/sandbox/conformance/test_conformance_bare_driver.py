"""The conformance checks judge a driver without our framework as kubelet and runtime would."""

import contextlib
import os
import sys
import uuid
from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from dra_sandbox import processes
from dra_sandbox.checks import suite
from dra_sandbox.checks.outcomes import Result
from dra_sandbox.checks.trial import Settings, Trial
from dra_sandbox.sandbox import Sandbox
from dra_testing.programs.command_line import dra
from dra_testing.sample_drivers import bare_driver
from testcluster.polling import wait_for

pytestmark = pytest.mark.slow

#: The class in ``bare_driver``, the check that finds its bug, and a part of the message.
BUGS = [
    ("LosesMount", "restart", "a container loses the mount /b from "),
    ("KeepsCdiFile", "unprepare", "unprepare leaves cdi/"),
    ("IgnoresReboot", "reboot", "after a reboot names a CDI device that no runtime finds"),
    ("NoDevices", "answer", "prepare answers without the device chip-0"),
    ("FurtherUid", "prepare", "has the claim UID 'old', which the call has not"),
    ("OldVersion", "prepare", "has cdiVersion 0.3.0, but needs 0.5.0 for "),
    ("TwoFiles", "prepare", ".json define it"),
    ("NoOwners", "device-in-use", "gives chip-0 to a new claim, while it is still prepared"),
    ("OwnsEverything", "other-driver", "fails: there is no other-0"),
    ("OwnsNamesakes", "other-driver", "answers with device node-1/chip-1"),
    ("ListsAllChips", "two-requests", "the device of r1: the variable CHIPS with 'chip-1'"),
    ("NoRequests", "two-requests", "the device of r1: the device node c 120:1"),
    ("NamesSubrequest", "first-available", "but the kubelet looks for 'r0'"),
    ("IgnoresScope", "parameters", "the container of r1 gets the variable CHIP_1 with 'high'"),
    ("IgnoresMainRequest", "parameters", "for r1 alone, the container of r1/second gets"),
    ("NoRollback", "failed-prepare", "for a removed device leaves kubelet/plugins/bare."),
    ("TrustsHalfState", "failed-prepare", "reports success when the kubelet repeats it"),
    ("FirstClaim", "several-claims", "the answer to NodePrepareResources lacks the claim"),
]


@pytest.fixture(autouse=True)
def _no_pause(monkeypatch):
    """This driver has published its slice before it registers."""
    monkeypatch.setattr("dra_sandbox.checks.trial._QUIET", 0)


def command(folder, variant):
    (folder / "variant").write_text(variant)
    return [sys.executable, "-P", bare_driver.__file__, str(folder / "variant")]


@contextlib.contextmanager
def trial_of(driver, **settings):
    with (
        Sandbox.start(f"b{uuid.uuid4().hex[:8]}", **suite.SANDBOX) as sandbox,
        contextlib.closing(Trial(sandbox, Settings(driver, **settings))) as trial,
    ):
        yield trial


@pytest.fixture(scope="module")
def trial(tmp_path_factory):
    driver = command(tmp_path_factory.mktemp("bare"), "Sound")
    request = {"deviceClassName": "vfio"}
    with trial_of(driver, parameters={"speed": "high"}, request=request) as trial:
        if not trial.namespace.obstacle:
            driver.append("--node-paths")
        assert suite.run(trial, "prepare") == Result("prepare", "passed")
        yield trial


def run(trial, variant, check, earlier=()):
    if check == "reboot" and trial.namespace.obstacle:
        pytest.skip(trial.namespace.obstacle)
    Path(trial.settings.driver[3]).write_text(variant)
    return suite.run(trial, check, earlier)


@pytest.mark.parametrize(
    ("variant", "check"),
    [
        *(("Sound", check) for check in sorted({bug[1] for bug in BUGS} - {"restart"})),
        ("Sound", "stable-slices"),
        ("FilesByName", "unknown-claim"),
        ("Reorders", "restart"),
        ("NeedsClass", "prepare"),
        ("LinksData", "paths"),
    ],
)
def test_a_sound_driver_passes(trial, variant, check):
    assert run(trial, variant, check) == Result(check, "passed")


def test_fake_device_nodes_are_not_compared(trial):
    result = run(trial, "FakeNodes", "exclusive-devices")
    assert result.outcome == "skipped"
    assert "(c 1:3)" in result.message


@pytest.mark.parametrize(("variant", "check", "message"), BUGS, ids=[bug[0] for bug in BUGS])
def test_a_bug_fails_its_check(trial, variant, check, message):
    result = run(trial, variant, check)
    assert result.outcome == "failed", result
    assert message in result.message


def test_a_device_that_stays_withdrawn_is_named(trial, monkeypatch):
    assert run(trial, "Withdraws", "prepare").outcome == "passed"
    monkeypatch.setattr(trial, "settings", replace(trial.settings, timeout=3))
    assert "no longer publishes chip-" in run(trial, "Withdraws", "stable-slices").message


@pytest.mark.parametrize(
    ("variant", "first", "later"),
    [
        ("NeverUnprepares", "prepare", "deleted-claim"),
        ("KeepsCdiFile", "unprepare", "several-claims"),
    ],
)
def test_one_bug_fails_one_check(trial, variant, first, later):
    earlier = [run(trial, variant, first)]
    expected = Result(later, "skipped", f"it meets the failure of {first!r} again")
    assert run(trial, variant, later, earlier) == expected
    assert run(trial, "NoOwners", "device-in-use", earlier).outcome == "failed"


def test_new_files_of_the_driver_do_not_reach_the_machine(trial):
    if trial.namespace.obstacle:
        pytest.skip(trial.namespace.obstacle)
    folders = ("/var/lib", "/var/lib/kubelet", "/var/run", "/var/run/cdi", "/etc/cdi")
    paths = [Path(folder, uuid.uuid4().hex) for folder in folders]
    assert (
        trial.sandbox.run_program("touch", [*trial.namespace.wrapper, "touch", *paths]).wait() == 0
    )
    assert [path for path in paths if os.access(path, os.F_OK)] == []


def test_a_driver_that_leaves_its_process_group_is_crashed_too(tmp_path):
    with trial_of(["setsid", "--fork", *command(tmp_path, "LosesMount")]) as trial:
        assert "a container loses the mount /b" in suite.run(trial, "restart").message
        assert suite.run(trial, "prepare").outcome == "passed"
    wait_for("it ends", lambda: not processes.with_variable("DRA_CONFORMANCE_RUN", trial._run_id))


def test_what_cannot_be_done_to_a_driver_is_skipped(tmp_path, monkeypatch):
    """Somebody else has started it, as Docker's daemon would, with the machine's CDI folder."""
    monkeypatch.setattr("dra_sandbox.kubelet.kubelet.CDI_FOLDERS", (tmp_path,))
    monkeypatch.setattr("dra_sandbox.checks.trial._CLEAN_UP_TIMEOUT", 0.1)
    with trial_of(["sleep", "600"], mount_namespace=False) as trial:
        variables = f"DRA_DRIVER_KUBELET_ROOT={trial.node.kubelet_root}", f"CDI_ROOT={tmp_path}"
        trial.sandbox.run_program("daemon", ["env", *variables, *command(tmp_path, "Sound")])
        for check, reason in {
            "unprepare": "uses the machine's CDI folders, and there is no mount namespace",
            "reboot": "the kernel's boot ID, and there is no mount namespace",
            "data": "the driver still answers after SIGKILL",
        }.items():
            result = suite.run(trial, check)
            assert result.outcome == "skipped", result
            assert reason in result.message
        assert suite.run(trial, "prepare").outcome == "passed"


def test_dropped_fields_fail_and_ci_gets_a_report(tmp_path):
    done = dra(
        "conformance",
        "--feature-gates=DRAConsumableCapacity=false",
        "--only=slices,prepare,reboot,health",
        "--waive=reboot=<no> \x1b[1mstate",
        f"--junit={tmp_path / 'junit.xml'}",
        "--output=json",
        *command(tmp_path, "NeedsGate"),
    )
    assert done.status == 1
    (report,) = ET.parse(tmp_path / "junit.xml").getroot()  # noqa: S314
    assert [report.get(key) for key in ("tests", "failures", "skipped")] == ["4", "1", "2"]
    slices, prepare, reboot, _ = report
    assert slices.find("failure").text.endswith(
        "drops spec.devices[].allowMultipleAllocations; turn on the feature gate "
        "DRAConsumableCapacity"
    )
    assert reboot.find("skipped").get("message") == r"waived: <no> \x1b[1mstate"
    assert float(prepare.get("time")) == done.json()["checks"][1]["seconds"] > 0
