"""The conformance checks find each planted bug, and raise no false alarm."""

import contextlib
import os
import shlex
import subprocess
import sys
import uuid
from dataclasses import replace

import pytest

from dra_driver import api
from dra_sandbox.checks import slices, suite, traces
from dra_sandbox.checks.outcomes import Result
from dra_sandbox.checks.trial import Settings, Trial
from dra_sandbox.sandbox import Sandbox, remove
from dra_testing.driver.node_folders import GO_DRIVER, VENDOR_PROGRAM
from dra_testing.objects.builders import resource
from dra_testing.programs.command_line import dra
from dra_testing.sample_drivers import planted_bugs
from testcluster import build
from testcluster.polling import wait_for
from testcluster.progress import Progress
from testcluster.repository import REPOSITORY, TEST_DATA

DRIVER = sys.executable, "-m", "dra_driver"
PUBLISHER = *DRIVER, "--profile=ports", "--no-node", "--no-leader-election"
#: With it, ``reboot`` also runs on a machine that allows no mount namespace.
BOOT_ID = "--boot-id-file={boot_id_file}"
CARDS = *DRIVER, BOOT_ID, "--profile=dra_testing.sample_drivers.planted_bugs:Cards"
EXCLUSIVE = "prepare gives the exclusive devices card-0 and card-1"
ONLY_ONE = "prepare of a claim with card-0 and card-1 does not set up"
AS_OF_138 = (
    "with a device like card-4: prepare of a claim with adminAccess as of Kubernetes 1.38, which "
    "has no shareID and no consumedCapacity,"
)
#: The class in ``planted_bugs``, the check that finds its bug, and the start of the message.
BUGS = [
    ("MissingNode", "paths", "a node would not start a container with card-2: CDI device inj"),
    ("DoesNothing", "unprepare", "unprepare leaves the hardware set up: slot-0: card-0 whole"),
    ("KeepsFiles", "unprepare", "unprepare leaves kubelet/plugins/cards.example.com/data/"),
    ("KeepsOwner", "unprepare", "unprepare leaves the claim's entry in kubelet/plugins/cards."),
    ("PassesDataOn", "unprepare", "unprepare leaves a claim's data in /data to the next claim"),
    ("Remembers", "restart", "unprepare after a restart leaves kubelet/plugins/cards.example."),
    ("RemembersCard", "restart", "unprepare after a restart leaves kubelet/plugins/cards."),
    ("Once", "prepare-twice", "a second prepare fails: "),
    ("Wipes", "data", "a second prepare destroys the claim's data in /data"),
    ("WipesAfterCrash", "data", "a second prepare after a crash destroys the claim's data in"),
    ("WipesDisk", "data", "a second prepare destroys the claim's data in /disk"),
    ("NeedsResults", "unknown-claim", "unprepare of an unknown claim fails: "),
    ("CardZero", "exclusive-devices", f"{EXCLUSIVE} the same device node: /dev/control"),
    ("OnlyVariable", "exclusive-devices", f"{EXCLUSIVE} the same container edits"),
    ("OneVariable", "two-devices", "prepare uses the variable CARD for the devices card-0 and"),
    ("OnePath", "two-devices", "prepare uses the path /dev/card for the devices card-0 and"),
    ("FirstResult", "two-devices", "prepare gives a claim with card-0 and card-1 only what one"),
    ("FirstSlot", "two-devices", f"{ONLY_ONE} card-1 as it does for that device alone"),
    ("LastSlot", "two-devices", f"{ONLY_ONE} card-0 as it does for that device alone"),
    ("NeedsShare", "admin-access", f"{AS_OF_138} fails: "),
    ("ResetsWithoutShare", "admin-access", "with a device like card-4: the end of a claim with"),
    ("VariableOfCard", "two-shares", "prepare uses the variable CARD_4 for two shares of card-4"),
    ("EndsAllShares", "two-shares", "another share's prepare or unprepare undoes the hardware's"),
    ("ReleasesOwner", "admin-access", "the end of a claim with adminAccess undoes the hardware's"),
    ("RemovesOwnersFile", "admin-access", "the end of a claim with adminAccess removes kubelet/"),
    ("MarksOwnerFree", "admin-access", "the end of a claim with adminAccess erases a running"),
    ("RemovesAll", "side-by-side", "another claim's prepare or unprepare removes kubelet/"),
    ("Races", "side-by-side", "prepare of 4 claims at the same time sets up the hardware other"),
    ("TrustsState", "reboot", "prepare after a reboot does not set up the hardware again"),
    ("HealthRaises", "health", "health is Unknown for all devices: health check failed: KeyError"),
    ("NewNames", "restart", "the driver publishes other devices after a crash: card-"),
]  # fmt: skip


#: Each costs a start of the driver, so only `make soak` runs these.
RARE = {
    "KeepsOwner", "PassesDataOn", "WipesAfterCrash", "OnlyVariable", "FirstResult", "NewNames",
    "EndsAllShares", "RemovesOwnersFile", "MissingNode", "MarksOwnerFree", "WipesDisk",
    "RemembersCard",
}  # fmt: skip


#: The cards take no parameters, and refuse no claim.
NEED_MORE = {"parameters", "failed-prepare"}


@contextlib.contextmanager
def trial_of_cards(folder, driver=planted_bugs.Cards):
    settings = Settings(
        driver,
        {"folder": str(folder)},
        hardware=lambda _: planted_bugs.hardware(folder),
        reset_hardware=lambda _: planted_bugs.reset_hardware(folder),
    )
    with Sandbox.start(f"c{uuid.uuid4().hex[:8]}", **suite.SANDBOX) as sandbox:
        yield Trial(sandbox, settings)


@pytest.fixture(scope="module")
def cards(tmp_path_factory):
    """Runs a check on a variant. The driver starts again only after a failure."""
    with trial_of_cards(folder := tmp_path_factory.mktemp("cards")) as trial:

        def run(variant, check):
            api.write_file(folder / "variant", variant.encode())
            return suite.run(trial, check)

        yield run


@pytest.mark.slow
@pytest.mark.parametrize("check", [c for c in suite.CHECKS if c not in NEED_MORE])
def test_a_driver_without_a_bug_passes(cards, check):
    tries_each_kind = check in ("prepare", "unprepare", "prepare-twice", "admin-access")
    message = "kinds of device: card-0, card-4" if tries_each_kind else ""
    assert cards("Cache", check) == Result(check, "passed", message)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("variant", "check", "message"),
    [pytest.param(*b, id=b[0], marks=pytest.mark.large if b[0] in RARE else ()) for b in BUGS],
)
def test_a_bug_fails_its_check(cards, variant, check, message):
    result = cards(variant, check)
    if variant == "HealthRaises":  # a driver that is already running has older answers at first
        result = wait_for("it fails", lambda: (r := cards(variant, check)).message and r, 60)
    assert (result.outcome, result.message[: len(message)]) == ("failed", message)


@pytest.mark.slow
def test_setup_must_come_back_after_a_restart(tmp_path):
    (tmp_path / "variant").write_text("Good")
    with trial_of_cards(tmp_path, planted_bugs.VolatileCards) as trial:
        message = suite.run(trial, "restart").message
    assert message.startswith("a restart of the driver undoes the hardware's setup")


@pytest.mark.slow
def test_a_driver_that_hangs_fails_one_check_only(tmp_path):
    (tmp_path / "variant").write_text("Hangs")
    with trial_of_cards(tmp_path) as trial:
        assert suite.run(trial, "slices").outcome == "passed"
        usual, trial.settings = trial.settings, replace(trial.settings, timeout=3)
        assert suite.run(trial, "prepare").message == "prepare hangs: it has not ended after 3 s"
        trial.settings = usual
        assert suite.run(trial, "data") == Result("data", "skipped", "the driver prepares no claim")


@pytest.mark.slow
def test_an_invalid_device_fails_the_slices(tmp_path):
    (tmp_path / "variant").write_text("InvalidDevice")
    with trial_of_cards(tmp_path) as trial:
        text = wait_for("the Event is there", lambda: suite.run(trial, "slices").message, 60)
    assert text.startswith("the driver does not publish all that it has found: ")
    assert "Not_Valid" in text


@pytest.mark.slow
def test_serialized_calls_do_not_race(tmp_path, monkeypatch):
    monkeypatch.setattr("dra_sandbox.checks.sharing._RACERS", 2)
    monkeypatch.setattr("dra_sandbox.checks.sharing._RACES", 1)
    (tmp_path / "variant").write_text("Races")
    with trial_of_cards(tmp_path, planted_bugs.SerializedCards) as trial:
        assert suite.run(trial, "side-by-side") == Result("side-by-side", "passed")


@pytest.mark.slow
def test_unknown_health_is_no_failure(tmp_path, monkeypatch):
    monkeypatch.setattr("dra_sandbox.checks.reports._UNKNOWN_TIMEOUT", 0.1)
    (tmp_path / "variant").write_text("HealthUnknown")
    with trial_of_cards(tmp_path) as trial:
        result = suite.run(trial, "health")
    assert result.outcome == "skipped"
    assert result.message.startswith("health is Unknown for all devices: ")


def conformance(*arguments):
    done = dra("conformance", "-o", "json", *arguments)
    assert done.status < 2, done.err
    checks = done.json()["checks"]
    return done, {item["check"]: f"{item['outcome']} {item['message']}".strip() for item in checks}


@pytest.fixture
def variant(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", VENDOR_PROGRAM["environment"]["PYTHONPATH"])

    def command(name):
        (tmp_path / "variant").write_text(name)
        return "--", *CARDS, f"--option=folder={tmp_path}"

    return command


@pytest.mark.slow
@pytest.mark.parametrize("flag", ["--mount-namespace", "--no-mount-namespace"])
def test_a_mount_that_stays_is_named(variant, flag):
    if os.geteuid():
        pytest.skip("mounting needs root")
    before = traces.mount_points()
    try:
        done, found = conformance("--only=unprepare", flag, *variant("KeepsMount"))
    finally:
        for point in traces.mount_points() - before:
            if "cards.example.com" in point.parts:
                subprocess.run(["umount", point], check=True)
                remove(point.parents[5])
    assert found["unprepare"].startswith("failed unprepare leaves kubelet/plugins/cards.example")
    assert found["unprepare"].endswith(" mounted")
    assert ("it is a mount point" in done.err) == (flag == "--no-mount-namespace")


@pytest.mark.slow
def test_shell_commands_show_and_reset_the_hardware(variant, tmp_path):
    slots = shlex.quote(str(tmp_path / "slots"))
    hooks = (
        f"--hardware=test -d {{cdi_dir}} && cat {slots}/* || true",
        f"--reset-hardware=rm -rf {slots}",
    )
    _, found = conformance("--only=reboot", *hooks, *variant("TrustsState"))
    assert found["reboot"].endswith("does not set up the hardware again: it lacks card-0 whole")


def test_the_command_prints_a_line_for_each_check(tmp_path):
    log = tmp_path / "log"
    flags = "--only=prepare,two-shares,reboot", "--waive=reboot=it has no state", f"--log={log}"
    script = f"{shlex.join(DRIVER)} --profile=gpu --node-name={{node}} & wait"
    done = dra("conformance", *flags, "--", "sh", "-c", script)
    assert done.rows == [
        "passed prepare",
        "skipped two-shares no device allows multiple allocations",
        "waived reboot it has no state",
        "gpu.example.com: 1 passed, 1 skipped, 1 waived",
    ]
    assert done.status == 0
    assert "registered with the kubelet" in log.read_text()


@pytest.mark.slow
def test_a_program_that_exits_passes_nothing():
    done, found = conformance("--", "sh", "-c", 'echo "no card on $NODE_NAME"')
    assert done.status == 1
    assert found.pop("slices") == (
        "failed the driver does not start: the program has exited with status 0: no card on node-1"
    )
    assert set(found.values()) == {"skipped the driver does not start, or publishes no device"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (["--waive=reboot", "true"], "the waiver of 'reboot' has no reason"),
        (["--waive=boot=never", "true"], "there is no check 'boot'; use one of slices,"),
        (["--only=boot", "true"], "there is no check 'boot'"),
        (["--parameters=[1]", "true"], "is not an object"),
        (["--timeout=60", "true"], "is not a duration"),
        (["--", "true", "--dir={cdi}"], "unknown placeholder {cdi}; use {kubeconfig},"),
        (["no-such-program"], "cannot run 'no-such-program': No such file"),
        ([], "Missing argument"),
    ],
)
def test_wrong_arguments_are_named(arguments, error):
    done = dra("conformance", *arguments)
    assert (done.status, done.out) == (2, "")
    assert error in done.err


@pytest.mark.parametrize(
    ("profile", "flags"),
    [
        pytest.param(["net"], [], marks=pytest.mark.slow, id="net"),
        *(
            pytest.param(
                profile,
                flags,
                marks=pytest.mark.large,
                id="-".join(profile).replace(str(TEST_DATA), ""),
            )
            for profile, flags in [
                (["gpu"], []),
                (["cpu", "--option=topology=2x4"], []),
                (["gpu", "--option=shared=yes", "--option=metadata=yes"], []),
                (["gpu", "--option=partitions=2", "--option=status=yes"], []),
                (["cpu", "--option=topology=2x4", "--option=devices=cpu"], []),
                (["host", f"--option=sets={TEST_DATA}/host/built-in-sets.yaml"], []),
                (
                    ["ports"],
                    [f"--controller={shlex.join(PUBLISHER)}"],
                ),
            ]
        ),
    ],
)
@pytest.mark.parametrize("version", ["1.37", "1.38"])
def test_our_profiles_pass(profile, flags, version):
    gates = "--feature-gates=DRANodeAllocatableResources=true"
    flags = [*flags, f"--kubernetes-version={version}"]
    done, found = conformance(gates, *flags, "--", *DRIVER, BOOT_ID, "--profile", *profile)
    assert (done.status, found["reboot"]) == (0, "passed"), found


@pytest.mark.slow
def test_a_gate_that_is_off_is_named_with_the_ways_to_turn_it_on():
    _, found = conformance("--only=slices", "--", *DRIVER, "--profile", "cpu")
    assert found["slices"].startswith("failed")
    assert "feature_gates of the marker dra_sandbox" in found["slices"]


@pytest.mark.go
def test_a_driver_in_go_is_judged_by_the_same_checks():
    """The driver of the benchmarks leaves out what they do not measure."""
    program = build.provide(GO_DRIVER, Progress()) / "kube"
    flags = (
        "-kubeconfig={kubeconfig} -node-name={node} -kubelet-root={kubelet_root} -cdi-dir={cdi_dir}"
    )
    done, found = conformance("--", program, *flags.split())
    failed = {check: text for check, text in found.items() if text.startswith("failed")}
    assert (done.status, list(failed)) == (
        1,
        ["two-devices", "other-driver", "admin-access", "restart"],
    )
    assert "prepare uses the variable GPU for the devices gpu-0 and gpu-1" in failed["two-devices"]
    assert "adminAccess fails: device gpu-0 is in use" in failed["admin-access"]
    assert "unprepare after a restart leaves cdi/" in failed["restart"]
    assert found["exclusive-devices"] == found["side-by-side"] == found["reboot"] == "passed"


@pytest.mark.slow
def test_a_slice_that_the_api_server_refuses_is_named():
    """Drivers in Go tell that only their log."""
    spec = {"driver": "x.example.com", "allNodes": True, "devices": [{"name": "Not_Valid"}]}
    with Sandbox.start(f"refused{os.getpid()}", **suite.SANDBOX) as sandbox:
        with pytest.raises(api.DraError):
            sandbox.apply(resource("ResourceSlice", "s", spec))
        (problem,) = slices.problems(sandbox)
    assert "spec.devices[0].name: 'Not_Valid' is not a valid" in problem


def test_the_page_has_each_check():
    page = (REPOSITORY / "docs/reference/conformance-checks.md").read_text()
    assert [check for check in suite.CHECKS if f"| `{check}` |" not in page] == []


REFUSED_ARGUMENTS = {
    "no command": [],
    "an unknown check": ["--only=nothing", "true"],
    "an argument in place of the command": ["serve-no-such-program"],
    "an unknown placeholder": ["--", "true", "{nothing}"],
}


@pytest.mark.slow(keep=3)
@pytest.mark.parametrize("flag", ["--junit", "--log"])
@pytest.mark.parametrize("rest", REFUSED_ARGUMENTS.values(), ids=REFUSED_ARGUMENTS)
def test_a_refused_command_line_empties_no_file(flag, rest, tmp_path):
    driver = tmp_path / "my-driver"
    driver.write_text("a program")
    assert dra("conformance", flag, driver, *rest).status == 2
    assert driver.read_text() == "a program"


@pytest.mark.slow
def test_the_log_is_replaced_only_if_the_report_can_be_written_too(tmp_path):
    log = tmp_path / "log"
    log.write_text("earlier")
    command = ("--only=prepare", f"--log={log}", "--", "sh", "-c", "echo new; false")
    assert dra("conformance", f"--junit={tmp_path}/missing/junit.xml", *command).status == 2
    assert log.read_text() == "earlier"

    dra("conformance", *command)
    assert log.read_text() == "new\n"
