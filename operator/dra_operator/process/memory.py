"""The memory of this process, and the limit of its container, in bytes."""

from __future__ import annotations

import mmap
from pathlib import Path
from typing import Final

#: Where a container sees its own limit, with cgroup v2 and v1.
LIMIT_FILES: Final = (
    Path("/sys/fs/cgroup/memory.max"),
    Path("/sys/fs/cgroup/memory/memory.limit_in_bytes"),
)
_PAGES: Final = Path("/proc/self/statm")


def limit() -> int | None:
    """Returns the container's memory limit, or None if no file has a number.

    Without a limit, the result is None with cgroup v2, and a huge number with cgroup v1.
    """
    for file in LIMIT_FILES:
        try:
            return int(file.read_text())
        except (OSError, ValueError):  # without a limit, cgroup v2 has the text "max"
            continue
    return None


def resident() -> int:
    """Returns the resident memory of this process. Works only on Linux."""
    _total_pages, resident_pages, *_ = _PAGES.read_bytes().split()
    return int(resident_pages) * mmap.PAGESIZE
