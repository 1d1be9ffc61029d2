"""A watched constructor can do everything that an unwatched one can."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from testcluster.polling import wait_for

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs namespaces")

PROGRAM = """
import contextlib, ctypes, os, signal
from dra_driver.process import constructor_watch
from dra_service.process.program import Control
libc = ctypes.CDLL(None)
def constructor():
    {body}
control = Control()
control.handle_signals(reloads=True)
with {watch}(), control.interruptible():
    constructor()
signal.raise_signal(signal.SIGTERM)
print("stopping:", control.stopping)
"""


def command(body, watch="constructor_watch.watching"):
    return [sys.executable, "-Iuc", PROGRAM.format(body=body, watch=watch)]


def run(*arguments):
    done = subprocess.run(command(*arguments), capture_output=True, text=True, check=True)
    assert not done.stderr
    return done.stdout.splitlines()


@pytest.mark.variation(keep=1)
@pytest.mark.parametrize(
    "call",
    ["libc.unshare(0x10000000)", "libc.setns(os.open('/proc/self/ns/mnt', os.O_RDONLY), 0)"],
    ids=["user", "mount"],
)
def test_it_can_enter_a_namespace(call):
    if run(f"print({call})", "contextlib.nullcontext")[0] != "0":
        pytest.skip("this process may not enter the namespace")
    assert run(f"print({call})") == ["0", "stopping: True"]


@pytest.mark.variation
@pytest.mark.parametrize(
    "body",
    ["signal.signal(signal.SIGTERM, lambda *_: None)", "libc.signal(signal.SIGTERM, libc.getpid)"],
    ids=["Python", "C"],
)
def test_it_keeps_its_own_handler_for_sigterm(body):
    assert run(body) == ["stopping: False"]


@pytest.fixture
def start_hung():
    probe = "import ctypes; raise SystemExit(ctypes.CDLL(None).unshare(0x10000))"
    if subprocess.call([sys.executable, "-Ic", probe]):
        pytest.skip("unshare(2) is forbidden, so a thread watches the constructor")
    started = []

    def start(body):
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        process = subprocess.Popen(command(f"print(); {body}"), text=True, **pipes)
        started.append(process)
        process.stdout.readline()
        status = Path(f"/proc/{process.pid}/status")
        wait_for("it is blocked", lambda: "S (sleeping)" in status.read_text())
        return process

    yield start
    for process in started:
        with process:
            process.kill()


@pytest.mark.variation(keep=1)
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_shows_its_stack_and_interrupts_a_system_call(start_hung, number):
    process = start_hung("os.read(os.pipe()[0], 1)")
    process.send_signal(number)
    assert "in constructor\n" in process.communicate(timeout=60)[1]
    assert process.returncode == 0


@pytest.mark.variation
def test_sigterm_shows_a_deadlock_in_c_that_holds_the_interpreter_lock(start_hung):
    lock = "ctypes.PyDLL(None).pthread_mutex_lock(mutex)"
    process = start_hung(f"mutex = ctypes.create_string_buffer(64); {lock}; {lock}")
    process.terminate()
    assert process.stderr.readline().startswith("Stack")
    assert process.stderr.readline().endswith("in constructor\n")
