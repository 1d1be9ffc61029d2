"""Starts, finds and stops the processes of clusters.

Each component runs in its own session, so that Ctrl-C and closed terminals do not affect it. Each
component has a *pid file* with its pid, start time and boot ID: a later process with the same pid
has another start time. All processes of a cluster have an *environment variable* with the run
folder, which also identifies the children of components, such as containerd's shims.
"""

from __future__ import annotations

import os
import select
import signal
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from .polling import wait_for

MARK = "TESTCLUSTER_RUN"
"""The environment variable that marks our processes with their run folder."""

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
        pid = os.posix_spawn(
            "/bin/sh",
            ["/bin/sh", "-c", _LAUNCH, "sh", str(pid_file), str(run), *command],
            environment,
            file_actions=[
                (os.POSIX_SPAWN_OPEN, 0, "/dev/null", os.O_RDONLY, 0),
                (os.POSIX_SPAWN_OPEN, 1, str(log), os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600),
                (os.POSIX_SPAWN_DUP2, 1, 2),
            ],
            setsid=True,
            setsigmask=[],
            setsigdef=[signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGPIPE],
        )

        def recorded() -> Identity | None:
            found = read_pid_file(pid_file)
            return found if found and found.pid == pid else None

        return wait_for(f"{pid_file} of {command[0]}", recorded, 10, interval=0.02)


def send(identity: Identity, number: int) -> bool:
    """Send a signal to this process; returns False if it has ended.

    The pid descriptor is opened before the start time is compared, so that a new process with the
    same pid never gets the signal.
    """
    try:
        descriptor = os.pidfd_open(identity.pid)
    except ProcessLookupError:
        return False
    try:
        if of_pid(identity.pid) != identity:
            return False
        signal.pidfd_send_signal(descriptor, number)
    except ProcessLookupError:
        return False
    finally:
        os.close(descriptor)
    return True


def stop(identities: Iterable[Identity], *, grace: float) -> list[Identity]:
    """Send SIGTERM, after ``grace`` seconds SIGKILL; returns the processes that still run."""
    left = [identity for identity in identities if alive(identity)]
    for number, seconds in ((signal.SIGTERM, grace), (signal.SIGKILL, 5.0)):
        if number == signal.SIGTERM and grace <= 0:
            continue
        for identity in left:
            send(identity, number)
        end = time.monotonic() + seconds
        while left and time.monotonic() < end:
            _pause_until_one_ends(left, min(0.1, max(0.0, end - time.monotonic())))
            left = [identity for identity in left if alive(identity)]
    return left


def _pause_until_one_ends(identities: list[Identity], seconds: float) -> None:
    descriptors = []
    try:
        for identity in identities:
            try:
                descriptors.append(os.pidfd_open(identity.pid))
            except ProcessLookupError:
                return
        select.select(descriptors, [], [], seconds)
    finally:
        for descriptor in descriptors:
            os.close(descriptor)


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


def wait_for_end(identity: Identity) -> None:
    """Wait until a process ends, which need not be a child of this one."""
    try:
        descriptor = os.pidfd_open(identity.pid)
    except ProcessLookupError:
        return
    try:
        if of_pid(identity.pid) == identity:
            select.select([descriptor], [], [])
    finally:
        os.close(descriptor)
