"""Reads from ``/proc`` how many resources a process uses."""

from __future__ import annotations

import os
from pathlib import Path


def peak(pid: int) -> float:
    """The most memory it has had resident so far, MB."""
    return _status(pid, "VmHWM")


def memory(pid: int) -> float:
    """The memory that it has resident now, MB."""
    return _status(pid, "VmRSS")


def processor(pid: int) -> float:
    """Seconds of processor time so far, all of its threads."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def children_processor() -> float:
    """Seconds of processor time of ended child processes. Other load does not add to them."""
    return os.times().children_user + os.times().children_system


def _status(pid: int, name: str) -> float:
    status = Path(f"/proc/{pid}/status").read_text()
    line = next(line for line in status.splitlines() if line.startswith(name))
    return int(line.split()[1]) / 1024


def threads(pid: int) -> int:
    return len(list(Path(f"/proc/{pid}/task").iterdir()))


def wakeups(pid: int) -> int:
    """How often its present threads have been woken so far."""
    lines = (
        x for f in Path(f"/proc/{pid}/task").glob("*/status") for x in f.read_text().split("\n")
    )
    return sum(int(line.split()[1]) for line in lines if line.startswith("voluntary_ctxt"))
