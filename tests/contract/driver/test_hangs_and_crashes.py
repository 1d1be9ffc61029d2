"""The log and the metrics show where a vendor's code hangs or crashes."""

import signal
import subprocess
import sys

import pytest

from dra_testing.driver.kubelet import Claim
from dra_testing.driver.node_folders import AllocatedDevice, Claims, DriverHarness
from dra_testing.programs.metric_values import scraped
from dra_testing.sample_drivers import library_driver
from dra_testing.sample_drivers.library_driver import DRIVER, SECRET
from testcluster.polling import wait_for

STILL_RUNNING = "driver call is still running"


@pytest.fixture
def harness(short_path):
    return DriverHarness(short_path, driver=DRIVER)


@pytest.fixture
def start(harness, start_driver):
    def run(*arguments):
        return start_driver(
            *(arguments or harness.arguments("--health-interval=1")),
            "--http-address=127.0.0.1:0",
            "--log-level=debug",
            program=(sys.executable, library_driver.__file__),
            environment={"STATE": str(harness.folder), "PYTHONFAULTHANDLER": ""},
        )

    return run


def metric(driver, name):
    return scraped(driver, "dra_driver_")[name]


def reports(driver, method):
    return [item for item in driver.events(STILL_RUNNING) if item["method"] == method]


def wait_reported(driver, method):
    (report,) = wait_for(f"{method} is reported", lambda: reports(driver, method), 60)
    assert f"in {method}\n" in report["stack"]
    assert "in call_library" in report["stack"]
    assert SECRET not in str(driver.records())
    return report


def test_a_hung_constructor_is_logged_before_the_port_opens_and_can_be_stopped(harness, start):
    (harness.folder / "hang-__init__").touch()
    (harness.folder / "thread").touch()
    driver = start()
    wait_reported(driver, "__init__")
    assert driver.stop() == 0
    assert not driver.events("probe server started")


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_stopping_a_hung_constructor_logs_its_stack(harness, start, number):
    (harness.folder / "hang-__init__").touch()
    driver = start()
    driver.wait_for("calling the driver's constructor")
    wait_for("it hangs", (harness.folder / "hanging").exists, 60.0)
    driver.signal(number)
    driver.wait_for("stopped in the driver's constructor")
    (stopped,) = driver.events("stopped in the driver's constructor")
    assert "in __init__\n" in stopped["stack"]
    assert "in call_library\n" in stopped["stack"]
    assert SECRET not in stopped["stack"]
    assert driver.process.wait(60) == 0


@pytest.mark.slow
@pytest.mark.parametrize("has_node", [True, False])
def test_hung_discovery_is_logged_once_and_measured(harness, start, has_node):
    (harness.folder / "hang-pools").touch()
    flags = "--no-node", "--lease-namespace=default", f"--kubeconfig={harness.credentials}"
    driver = start() if has_node else start(*flags)
    wait_reported(driver, "pools")
    for count in (1, 2):  # the main thread looks for slow calls before each reload
        driver.signal(signal.SIGHUP)
        driver.wait_for("settings reloaded", count)
    assert len(reports(driver, "pools")) == 1
    assert metric(driver, "oldest_call_seconds/pools") >= 0.5
    assert metric(driver, f"info/{DRIVER}/{harness.node if has_node else ''}") == 1
    (harness.folder / "hang-pools").unlink()
    driver.wait_for("slow driver call ended")
    wait_for("no call runs", lambda: metric(driver, "oldest_call_seconds/pools") == 0)


@pytest.mark.slow
def test_devices_count_as_unknown_while_the_health_check_hangs(harness, start):
    driver = start()
    wait_for("all are healthy", lambda: metric(driver, "device_health/Healthy") == 4)
    (harness.folder / "hang-health").touch()
    wait_reported(driver, "health")
    wait_for("all are unknown", lambda: metric(driver, "device_health/Unknown") == 4)
    assert metric(driver, "device_health/Healthy") == 0
    assert driver.get("/healthz")[0] == 200
    (harness.folder / "hang-health").unlink()
    wait_for("all are healthy", lambda: metric(driver, "device_health/Healthy") == 4)


@pytest.mark.control_plane
@pytest.mark.any_cluster
@pytest.mark.slow
def test_the_call_that_hangs_is_reported_and_none_that_waits_for_it(control_plane, harness, start):
    harness.credentials = control_plane.kubeconfig
    claims = Claims(control_plane, harness.node)
    claim = claims.make([AllocatedDevice("card-0", DRIVER)])
    (harness.folder / "hang-prepare").touch()
    (harness.folder / "hang-unprepare").touch()
    driver = start()
    driver.wait_for("serving", timeout=60)
    with harness.kubelet().preparing(claim):
        assert wait_reported(driver, "prepare")["claim"] == f"default/{claim.name}"
    assert (
        "still waiting for its turn"
        in harness.kubelet().unprepare(Claim("default", "next", "uid"), timeout=5)["uid"].error
    )
    assert metric(driver, "oldest_call_seconds/prepare") >= 1
    assert metric(driver, "oldest_call_seconds/unprepare") == 0
    (harness.folder / "hang-prepare").unlink()
    assert wait_reported(driver, "unprepare")["claim"] == "default/next"
    (harness.folder / "hang-unprepare").unlink()
    claims.delete_all()


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("method", ["__init__", "health"])
def test_a_segmentation_fault_leaves_a_traceback(harness, start, method):
    (harness.folder / f"crash-{method}").touch()
    driver = start()
    assert wait_for("it crashes", driver.process.poll, 60) == -signal.SIGSEGV
    assert any(item["event"].endswith(f" in {method}") for item in driver.records())


@pytest.mark.parametrize(
    ("handled", "raised"),
    [
        (signal.SIGSEGV, signal.SIGSEGV),
        (signal.SIGBUS, signal.SIGBUS),
        (signal.SIGBUS, signal.SIGSEGV),
    ],
)
def test_a_library_keeps_the_handler_that_it_installed_in_c(handled, raised):
    source = f"""
import ctypes, resource, signal
from dra_driver.process import crashes
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
libc = ctypes.CDLL(None)
libc.signal({handled}, libc._exit)
crashes.enable_tracebacks()
signal.raise_signal({raised})
"""
    done = subprocess.run([sys.executable, "-Ic", source], capture_output=True, check=False)
    assert done.returncode == (raised if handled == raised else -raised)
    assert (b"Fatal Python error" in done.stderr) is (handled != raised)


def test_a_handler_that_a_library_installs_later_stays_until_the_process_ends():
    """Java's threads still run, and need their handler, after Python has shut down."""
    source = f"""
import ctypes, resource
from dra_driver.process import crashes
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
crashes.enable_tracebacks()
libc = ctypes.CDLL(None)
libc.signal({signal.SIGSEGV}, libc._exit)
libc.__cxa_atexit(libc["raise"], ctypes.c_void_p({signal.SIGSEGV}), None)
"""
    done = subprocess.run([sys.executable, "-Ic", source], check=False)
    assert done.returncode == signal.SIGSEGV
