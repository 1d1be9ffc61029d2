"""Reads which GPU has which device file from NVIDIA's kernel module, since sysfs does not say.

Any process may read /proc/driver/nvidia. WSL2 and Jetson boards do not have it.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

_UUID: Final = re.compile(r"GPU-[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_MINOR: Final = re.compile(r"[0-9]{1,3}")


class NvidiaCard(NamedTuple):
    """A GPU, whose device file is /dev/nvidia<minor>. An unknown UUID or model is empty."""

    minor: int
    address: str
    model: str
    uuid: str


class Inventory(NamedTuple):
    """The GPUs by their minor numbers. ``is_complete`` says that the module has no other GPU."""

    cards: Mapping[int, NvidiaCard]
    is_complete: bool


class NvidiaCards:
    """Reads the module's files below ``proc``. Thread-safe.

    Before version 590, reading a file wakes a sleeping GPU. So once a file has shown a UUID, it is
    not read again until the module replaces it.
    """

    def __init__(self, proc: Path) -> None:
        self._folder = proc / "driver/nvidia/gpus"
        #: By file: its inode and mtime, and its card.
        self._cache: dict[Path, tuple[tuple[int, int], NvidiaCard]] = {}

    def inventory(self) -> Inventory:
        try:
            folders = list(self._folder.iterdir())
        except OSError:
            return Inventory({}, is_complete=False)
        cards = {}
        for folder in folders:
            if card := self._card(folder / "information"):
                cards[card.minor] = card
        return Inventory(cards, is_complete=len(cards) == len(folders))

    def _card(self, file: Path) -> NvidiaCard | None:
        """Returns None if the file is missing, unreadable or in an unknown form."""
        try:
            status = file.stat()
            state = status.st_ino, status.st_mtime_ns
            cached_state, cached_card = self._cache.get(file, (None, None))
            if cached_state == state:
                return cached_card
            text = file.read_text(errors="replace")
        except OSError:
            return None
        card = _parse(file.parent.name, text)
        if card and card.uuid:
            self._cache[file] = state, card
        return card


def _parse(address: str, text: str) -> NvidiaCard | None:
    values = {}
    for line in text.splitlines():
        key, _, value = line.partition(":")
        values[key] = value.strip()
    minor = values.get("Device Minor", "")
    if not _MINOR.fullmatch(minor):
        return None
    # A GPU that has not been initialized has question marks for a UUID, or no such line.
    uuid = values.get("GPU UUID", "")
    if not _UUID.fullmatch(uuid):
        uuid = ""
    model = values.get("Model", "")
    if model == "Unknown":
        model = ""
    return NvidiaCard(int(minor), address, model, uuid)
