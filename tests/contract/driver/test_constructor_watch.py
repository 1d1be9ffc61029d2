"""A watched constructor can do everything that an unwatched one can."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs namespaces")

PROGRAM = """
import ctypes, faulthandler, os, signal, structlog
from dra_driver.process import constructor_watch
from dra_service.process.program import Control
structlog.configure(logger_factory=structlog.ReturnLoggerFactory())
libc = ctypes.CDLL(None)
{before}
control = Control()
control.handle_signals(reloads=True)
with {watch}(control):
    {body}
signal.raise_signal(signal.SIGTERM)
print("stopping:", control.stopping)
"""
REGISTER = "faulthandler.register(signal.SIGTERM, 1, all_threads=False, chain=True)"


def run(body, watch="constructor_watch.watching", before=""):
    command = [sys.executable, "-Iuc", PROGRAM.format(body=body, watch=watch, before=before)]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert not done.stderr
    return done.stdout.splitlines()


@pytest.mark.variation(keep=1)
@pytest.mark.parametrize(
    "call",
    ["libc.unshare(0x10000000)", "libc.setns(os.open('/proc/self/ns/mnt', os.O_RDONLY), 0)"],
    ids=["user", "mount"],
)
def test_it_can_enter_a_namespace(call):
    if run(f"print({call})", "Control.interruptible")[0] != "0":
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


def test_a_program_that_registered_sigterm_with_faulthandler_stops_in_order():
    assert run("pass", before=REGISTER) == ["stopping: True"]


@pytest.mark.variation
def test_it_can_register_sigterm_with_faulthandler():
    lines = run(REGISTER)
    assert lines[0].startswith("Stack")
    assert lines[-1] == "stopping: True"


@pytest.mark.variation
def test_its_children_terminate_without_printing_a_stack():
    assert run("os.wait() if os.fork() else signal.raise_signal(signal.SIGTERM)") == [
        "stopping: True"
    ]
