"""Runs the steps of a build, and keeps their results in a cache."""

from __future__ import annotations

import hashlib
import os
import platform
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
#: Seconds between two lines of progress.
_TICK = 10.0


class BuildFailed(Exception):
    """The message is clear without a traceback."""


class Unavailable(BuildFailed):
    """This machine lacks a program, a right or the right operating system."""


def cache() -> Path:
    """The folder for wheels and images; ``DRAGOMAN_CACHE`` moves it."""
    if chosen := os.environ.get("DRAGOMAN_CACHE"):
        return Path(chosen).absolute()
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "dragoman"


def digest(parts: Iterable[bytes | str]) -> str:
    """A short hash of the inputs of a result, for its name in the cache."""
    hashed = hashlib.sha256()
    for part in parts:
        content = part.encode() if isinstance(part, str) else part
        hashed.update(len(content).to_bytes(8, "big") + content)
    return hashed.hexdigest()[:16]


def search_path() -> str:
    """``PATH`` with the folders for system programs, which it often lacks."""
    return f"{os.environ.get('PATH', '/usr/bin:/bin')}:/usr/local/sbin:/usr/sbin:/sbin"


def say(text: str) -> None:
    sys.stderr.write(f"{text}\n")


def architecture() -> str:
    return {"arm64": "aarch64", "amd64": "x86_64"}.get(platform.machine(), platform.machine())


def run(
    command: Sequence[str | Path],
    what: str,
    environment: dict[str, str] | None = None,
) -> None:
    """Run a command in the root of the repository and report its progress every 10 s.

    Raises :class:`BuildFailed` with the end of what it printed.
    """
    say(f"{what} …")
    begun = time.monotonic()
    with tempfile.TemporaryFile() as log:
        process = subprocess.Popen(
            command,
            cwd=ROOT,
            env={**os.environ, **(environment or {"PATH": search_path()})},
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        try:
            while process.poll() is None:
                try:
                    process.wait(_TICK)
                except subprocess.TimeoutExpired:
                    seconds = time.monotonic() - begun
                    last = (_tail(log.fileno(), 1) or ["no output yet"])[0]
                    say(f"{what}: {seconds:.0f} s, {last[:120]}")
        finally:
            _end(process)
        if process.returncode != 0:
            lines = "\n".join(_tail(log.fileno(), 20))
            raise BuildFailed(
                f"{what}: {command[0]} failed with status {process.returncode}:\n{lines}"
            )


def _tail(descriptor: int, lines: int) -> list[str]:
    """The last lines of a file that another process is still writing."""
    size = os.fstat(descriptor).st_size
    text = os.pread(descriptor, 8192, max(0, size - 8192)).decode(errors="replace")
    return [line for line in text.splitlines() if line.strip()][-lines:]


def _end(process: subprocess.Popen[bytes]) -> None:
    """Stop a process and its children if it is still running after an interruption."""
    if process.poll() is not None:
        return
    os.killpg(process.pid, signal.SIGTERM)
    try:
        process.wait(10)
    except subprocess.TimeoutExpired:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def remove(found: Iterable[Path]) -> None:
    for path in list(found):
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)
