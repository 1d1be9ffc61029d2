"""Starts, finds and stops the processes of clusters.

Each component runs in its own session, so that Ctrl-C and closed terminals do not affect it. Each
component has a *pid file* with its pid, start time and boot ID: a later process with the same pid
has another start time. All processes of a cluster have an *environment variable* with the run
folder, which also identifies the children of components, such as containerd's shims.
"""

from __future__ import annotations

import ctypes
import os
import select
import signal
import subprocess
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .errors import ClusterError
from .polling import wait_for

MARK = "TESTCLUSTER_RUN"
"""The environment variable that marks our processes with their run folder."""

# conda-forge's Python lacks the functions for these system calls.
_PIDFD_SEND_SIGNAL = 424
_PIDFD_OPEN = 434
_LIBC = ctypes.CDLL(None, use_errno=True)
_BOOT = Path("/proc/sys/kernel/random/boot_id")
# The shell writes its own pid file and then executes the component, which keeps pid and start time.
_LAUNCH = """
read -r stat < /proc/$$/stat; read -r boot < /proc/sys/kernel/random/boot_id
printf '%s\\n%s\\n' "$boot" "$stat" > "$1.new" && mv "$1.new" "$1" || exit 126
cd "$2" || exit 126; shift 2; exec "$@"
"""


@dataclass(frozen=True)
class Identity:
    """A process; ``started`` is in clock ticks since boot and distinguishes reused pids."""

    pid: int
    started: int


def parse_stat(text: str) -> tuple[Identity, str, int]:
    """Identity, state letter and parent pid from a line of ``/proc/PID/stat``.

    The second field is the program's name in parentheses and may hold spaces and parentheses.
    """
    before, _, after = text.rpartition(")")
    fields = after.split()
    return Identity(int(before.split(" ", 1)[0]), int(fields[19])), fields[0], int(fields[1])


def of_pid(pid: int) -> Identity | None:
    """The identity of the process that has ``pid`` now; None if none has, or it is a zombie."""
    try:
        identity, state, _ = parse_stat(Path(f"/proc/{pid}/stat").read_text())
    except (FileNotFoundError, ProcessLookupError):
        return None
    return None if state in "ZX" else identity


def read_pid_file(path: Path) -> Identity | None:
    """The process in a pid file; None if there is none or it is older than the last boot."""
    try:
        boot, _, stat = path.read_text().partition("\n")
        identity, _, _ = parse_stat(stat)
    except (FileNotFoundError, ValueError, IndexError):
        return None
    return identity if boot.strip() == _BOOT.read_text().strip() else None


def alive(identity: Identity | None) -> bool:
    """Whether this process is running. Reaps it if it is an ended child."""
    if identity is None:
        return False
    if of_pid(identity.pid) == identity:
        return True
    with suppress(OSError):
        os.waitpid(identity.pid, os.WNOHANG)
    return False


def is_closed(ended: Identity) -> bool:
    """Whether the ports of an ended process are free: a zombie's other threads can hold them."""
    try:
        threads = [path.name for path in Path(f"/proc/{ended.pid}/task").iterdir()]
    except (FileNotFoundError, ProcessLookupError):
        return True
    return len(threads) <= 1


@contextmanager
def signals_held() -> Iterator[None]:
    """Delay SIGINT, SIGTERM and SIGHUP until the end of the block.

    A second Ctrl-C must not interrupt the cleanup after the first one.
    """
    before = signal.pthread_sigmask(
        signal.SIG_BLOCK, {signal.SIGINT, signal.SIGTERM, signal.SIGHUP}
    )
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def output(command: list[str], *, check: bool = True, text: str = "", **options: Any) -> str:
    """Run a program to its end, with ``text`` as its input, and return its standard output.

    With ``check`` a failure raises :class:`ClusterError` with the end of what it printed. Without,
    the result is what it printed to both streams. ``options`` are those of ``subprocess.run``.
    """
    done = subprocess.run(
        command, input=text, capture_output=True, text=True, check=False, **options
    )
    printed: str = done.stdout + done.stderr
    if check and done.returncode != 0:
        end = "\n".join(printed.splitlines()[-20:])
        raise ClusterError(f"{' '.join(command)}: status {done.returncode}:\n{end}")
    return str(done.stdout) if check else printed


def spawn(
    command: list[str],
    *,
    run: Path,
    pid_file: Path,
    log: Path,
    path: str,
    extra: dict[str, str] | None = None,
    marked: bool = True,
) -> Identity:
    """Start ``command`` in the folder ``run`` and wait for its pid file.

    ``path`` is its ``PATH``, ``extra`` contains other environment variables.
    """
    keep = ("HOME", "LANG", "TMPDIR", "DRAGOMAN_CACHE", "XDG_CACHE_HOME")
    environment = {name: os.environ[name] for name in keep if name in os.environ}
    environment |= {"PATH": path, **(extra or {})}
    if marked:
        environment[MARK] = str(run)
    pid_file.unlink(missing_ok=True)
    with signals_held():
        # Some builds of Python, such as conda-forge's, lack the option setsid of posix_spawn.
        # The program keeps the pid, since a new child does not lead a process group.
        pid = os.posix_spawn(
            "/usr/bin/env",
            ["env", "setsid", "/bin/sh", "-c", _LAUNCH, "sh", str(pid_file), str(run), *command],
            environment,
            file_actions=[
                (os.POSIX_SPAWN_OPEN, 0, "/dev/null", os.O_RDONLY, 0),
                (os.POSIX_SPAWN_OPEN, 1, str(log), os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600),
                (os.POSIX_SPAWN_DUP2, 1, 2),
            ],
            setsigmask=[],
            setsigdef=[signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGPIPE],
        )

        def recorded() -> Identity | None:
            found = read_pid_file(pid_file)
            return found if found and found.pid == pid else None

        return wait_for(f"{pid_file} of {command[0]}", recorded, 10, interval=0.02)


def _system_call(number: int, *arguments: int) -> int:
    result: int = _LIBC.syscall(*map(ctypes.c_long, (number, *arguments)))
    if result < 0:
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error))
    return result


@contextmanager
def _descriptor(identity: Identity) -> Iterator[int | None]:
    """A pid descriptor of this process; None if it has ended.

    It is opened before the start time is compared, so it never is of a new process with that pid.
    """
    with ExitStack() as stack:
        descriptor = None
        with suppress(ProcessLookupError):
            descriptor = _system_call(_PIDFD_OPEN, identity.pid, 0)
            stack.callback(os.close, descriptor)
        yield descriptor if of_pid(identity.pid) == identity else None


def send(identity: Identity, number: int) -> bool:
    """Send a signal to this process; returns False if it has ended."""
    with _descriptor(identity) as descriptor, suppress(ProcessLookupError):
        if descriptor is not None:
            _system_call(_PIDFD_SEND_SIGNAL, descriptor, number, 0, 0)
            return True
    return False


def stop(identities: Iterable[Identity], *, grace: float) -> list[Identity]:
    """Send SIGTERM, after ``grace`` seconds SIGKILL; returns the processes that still run."""
    left = [identity for identity in identities if alive(identity)]
    for number, seconds in ((signal.SIGTERM, grace), (signal.SIGKILL, 5.0)):
        if number == signal.SIGTERM and grace <= 0:
            continue
        for identity in left:
            send(identity, number)
        end = time.monotonic() + seconds
        for identity in left:
            wait_for_end(identity, max(0.0, end - time.monotonic()))
        left = [identity for identity in left if alive(identity)]
    return left


def marked(run: Path) -> list[Identity]:
    """All processes whose environment contains the mark of the run folder ``run``."""
    wanted = f"{MARK}={run}".encode()
    found = []
    for folder in Path("/proc").glob("[0-9]*"):
        try:
            environment = (folder / "environ").read_bytes()
        except OSError:
            continue
        if wanted in environment.split(b"\0") and (identity := of_pid(int(folder.name))):
            found.append(identity)
    return found


def wait_for_end(identity: Identity, seconds: float | None = None) -> None:
    """Wait until a process ends, which need not be a child of this one, or for ``seconds``."""
    with _descriptor(identity) as descriptor:
        if descriptor is not None:
            ends = select.poll()  # select() fails for a descriptor above 1023
            ends.register(descriptor, select.POLLIN)
            ends.poll(None if seconds is None else max(0.0, seconds) * 1000)
