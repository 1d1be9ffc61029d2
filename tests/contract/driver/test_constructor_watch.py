"""A watched constructor can do everything that an unwatched one can."""

import platform
import signal
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from dra_driver.process import constructor_watch
from dra_service.process.program import Control
from testcluster.polling import wait_for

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
KILL_ON_UNSHARE = """
import struct
load_number, if_unshare = (0x20, 0, 0, 0), (0x15, 0, 1, 272)
kill, allow = (6, 0, 0, 0x80000000), (6, 0, 0, 0x7FFF0000)
code = b"".join(struct.pack("HBBI", *step) for step in (load_number, if_unshare, kill, allow))
steps = ctypes.create_string_buffer(code)
assert libc.prctl(38, 1, 0, 0, 0) == 0  # PR_SET_NO_NEW_PRIVS
assert libc.prctl(22, 2, struct.pack("HP", 4, ctypes.addressof(steps)), 0, 0) == 0  # PR_SET_SECCOMP
"""


def command(body, watch="constructor_watch.watching", before=""):
    return [sys.executable, "-Iuc", PROGRAM.format(body=body, watch=watch, before=before)]


def run(*arguments, **options):
    done = subprocess.run(
        command(*arguments, **options), capture_output=True, text=True, check=True
    )
    assert not done.stderr
    return done.stdout.splitlines()


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize(
    "call",
    ["libc.unshare(0x10000000)", "libc.setns(os.open('/proc/self/ns/mnt', os.O_RDONLY), 0)"],
    ids=["user", "mount"],
)
def test_it_can_enter_a_namespace(call):
    if "NoNewPrivs:\t1\nSeccomp:\t2" in Path("/proc/self/status").read_text():
        pytest.skip("this process may be confined like the chart's pod")
    if run(f"print({call})", "Control.interruptible")[0] != "0":
        pytest.skip("this process may not enter the namespace")
    assert run(f"print({call})") == ["0", "stopping: True"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "body",
    ["signal.signal(signal.SIGTERM, lambda *_: None)", "libc.signal(signal.SIGTERM, libc.getpid)"],
    ids=["Python", "C"],
)
def test_it_keeps_its_own_handler_for_sigterm(body):
    assert run(body) == ["stopping: False"]


@pytest.mark.slow
@pytest.mark.skipif(platform.machine() != "x86_64", reason="has the number of a system call")
def test_it_runs_under_a_seccomp_profile_that_kills_for_unshare():
    assert run("pass", before=KILL_ON_UNSHARE) == ["stopping: True"]


@pytest.mark.parametrize(
    ("changes", "is_watched"),
    [
        ({}, True),
        ({"CapBnd": "0000000000001000"}, True),
        ({"CapBnd": "0000000000200000"}, False),
        ({"NoNewPrivs": 0}, False),
        ({"Seccomp": 0}, False),
        ({"Seccomp": 0, "Threads": 2}, True),
    ],
    ids=["default pod", "NET_ADMIN", "SYS_ADMIN", "escalation", "unconfined", "threads"],
)
def test_a_thread_watches_where_it_takes_nothing_away(changes, is_watched, tmp_path, monkeypatch):
    fields = {"Threads": 1, "CapBnd": "0" * 16, "NoNewPrivs": 1, "Seccomp": 2} | changes
    status = tmp_path / "status"
    status.write_text("".join(f"{name}:\t{value}\n" for name, value in fields.items()))
    monkeypatch.setattr(constructor_watch, "_STATUS", status)
    with constructor_watch.watching(Control()):
        names = [thread.name for thread in threading.enumerate()]
    assert ("constructor-watch" in names) == is_watched


def test_a_program_that_registered_sigterm_with_faulthandler_stops_in_order():
    assert run("pass", before=REGISTER) == ["stopping: True"]


@pytest.mark.slow
def test_it_can_register_sigterm_with_faulthandler():
    lines = run(REGISTER)
    assert lines[0].startswith("Stack")
    assert lines[-1] == "stopping: True"


@pytest.mark.slow
def test_its_children_terminate_without_printing_a_stack():
    assert run("os.wait() if os.fork() else signal.raise_signal(signal.SIGTERM)") == [
        "stopping: True"
    ]


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_interrupts_a_blocked_system_call(number):
    blocked = command("print(); os.read(os.pipe()[0], 1)")
    with subprocess.Popen(blocked, stdout=subprocess.PIPE) as process:
        try:
            process.stdout.readline()
            status = Path(f"/proc/{process.pid}/status")
            wait_for("it is blocked", lambda: "S (sleeping)" in status.read_text())
            process.send_signal(number)
            assert process.wait(60) == 0
        finally:
            process.kill()
