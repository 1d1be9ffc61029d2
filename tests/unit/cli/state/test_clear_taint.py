"""``dra state repair --clear-taint`` returns a device that its driver no longer reports."""

import threading

import pytest

from dra_cli.commands import state
from dra_cli.inputs import health_taints, node_folders
from dra_driver.api import Health
from dra_driver.health.faults import Faults
from dra_testing.programs.command_line import dra

MENDED, BROKEN, OTHER = ("rack/n1", "gpu-0"), ("rack/n1", "gpu-1"), ("rack/n1", "gpu-2")
DEVICES = {MENDED, BROKEN, OTHER}
FAULT = Health("Unhealthy", effect="NoExecute")


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setattr(health_taints, "_POLL_INTERVAL", 0.01)
    made = tmp_path / "gpu.example.com"
    (made / "claims").mkdir(parents=True)
    Faults(made / "health.json", 60).update(DEVICES, dict.fromkeys(DEVICES, FAULT), 0)
    return made


@pytest.fixture
def faults(folder, monkeypatch):
    """The faults of a running driver, whose checks name only ``BROKEN``."""
    monkeypatch.setattr(node_folders, "driver_runs", lambda _: True)
    made = Faults(folder / "health.json", 60)
    stopping = threading.Event()

    def check():
        while not stopping.wait(0.01):
            made.update(DEVICES, {BROKEN: FAULT}, 0)

    thread = threading.Thread(target=check)
    thread.start()
    yield made
    stopping.set()
    thread.join()


def repair(folder, *flags):
    return dra("state", "repair", folder, f"--cdi-dir={folder}/cdi", *flags)


def after_a_restart(folder):
    restarted = Faults(folder / "health.json", 60)
    restarted.update(DEVICES, {}, 0)
    return restarted.tainted().keys()


def test_only_the_named_taint_is_cleared_and_a_restart_does_not_restore_it(folder, faults):
    done = repair(folder, "--clear-taint=rack/n1/gpu-0", "--yes")

    assert done.status == 0
    assert faults.tainted().keys() == {BROKEN, OTHER}
    assert after_a_restart(folder) == {BROKEN, OTHER}


def test_a_device_that_is_still_unhealthy_keeps_its_taint(folder, faults):
    done = repair(folder, "--clear-taint=rack/n1/gpu-1", "--clear-taint=rack/n1/gpu-0", "--yes")

    assert done.status == 1
    assert "gpu-1 keeps its taint: the driver still reports it as unhealthy" in done.err
    assert "gpu-0" not in done.err
    assert after_a_restart(folder) == {BROKEN, OTHER}


def test_nothing_is_cleared_without_yes(folder):
    done = repair(folder, "--clear-taint=rack/n1/gpu-0")

    assert "add --yes" in done.out
    assert after_a_restart(folder) == DEVICES


@pytest.mark.parametrize("name", ["gpu-0", "rack/n1/gpu-9", "rack/n1/gpu-0\nrack/n1/gpu-2", ""])
def test_a_name_without_a_taint_is_refused(folder, name):
    done = repair(folder, f"--clear-taint={name}", "--yes")

    assert done.status != 0
    assert "name one of rack/n1/gpu-0" in done.err
    assert after_a_restart(folder) == DEVICES


def test_a_damaged_file_is_named(folder):
    (folder / "health.json").write_text("[]")

    assert "health.json" in repair(folder, "--clear-taint=rack/n1/gpu-0", "--yes").err


@pytest.mark.parametrize(
    ("runs", "reason"),
    [
        pytest.param(False, "the driver is not running", id="stopped"),
        pytest.param(True, "has not finished a health check", id="health hangs"),
    ],
)
def test_requests_wait_for_the_next_check(folder, monkeypatch, runs, reason):
    monkeypatch.setattr(node_folders, "driver_runs", lambda _: runs)
    monkeypatch.setattr(state, "_ANSWER_TIMEOUT", 0)

    for name in ("gpu-0", "gpu-2"):
        done = repair(folder, f"--clear-taint=rack/n1/{name}", "--yes")
        assert done.status == 1
        assert reason in done.err

    assert after_a_restart(folder) == {BROKEN}
