"""Reads the taints of unhealthy devices on a node, and asks their driver to clear some."""

from __future__ import annotations

import time
from collections.abc import Collection
from pathlib import Path
from typing import Final

from dra_core.errors import InvalidValue, StorageError, listed
from dra_driver.health import faults
from dra_driver.linux import files

#: Seconds between two looks for the driver's answer.
_POLL_INTERVAL: Final = 0.1


def tainted(folder: Path) -> set[str]:
    """Returns the devices with the taint ``unhealthy`` as ``POOL/DEVICE``. Raises StorageError."""
    stored, _ = faults.read(folder / faults.FILE)
    return {f"{pool}/{device}" for (pool, device), fault in stored.items() if fault.cause}


def check_tainted(folder: Path, devices: Collection[str]) -> None:
    for device in devices:
        known = tainted(folder)
        if device not in known:
            advice = f"name one of {listed(sorted(known))}" if known else "no device has one"
            raise InvalidValue(
                f"--clear-taint {device}: the driver has no taint 'unhealthy' for this "
                f"POOL/DEVICE in {folder}; {advice}"
            )


def request_clearing(folder: Path, devices: Collection[str]) -> None:
    """Adds the devices to those that the driver clears at its next health check."""
    path = folder / faults.REQUESTS
    try:
        waiting = files.read_regular(path).decode(errors="replace").splitlines()
    except FileNotFoundError:
        waiting = []
    except OSError as error:
        raise StorageError(f"cannot read {path}: {error.strerror}") from error
    files.write_atomically(path, "\n".join(sorted({*waiting, *devices})).encode(), 0o600)


def wait_for_answer(folder: Path, deadline: float) -> bool:
    """Returns whether the driver has handled the request by ``deadline``, a monotonic time."""
    while (folder / faults.REQUESTS).exists():
        if time.monotonic() >= deadline:
            return False
        time.sleep(_POLL_INTERVAL)
    return True
