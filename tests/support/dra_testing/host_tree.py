"""Trees like /sys and /dev of a machine, with device nodes that need no root to create."""

from __future__ import annotations

import os
import stat
from collections.abc import Mapping
from pathlib import Path

from dra_driver.profiles.host.machine import Machine

_FILE_FIELDS = 10


class HostTree:
    """Folders of sysfs are given as ``udevadm info`` prints them: below ``/devices``."""

    def __init__(self, folder: Path) -> None:
        self.dev, self.sys = folder / "dev", folder / "sys"
        for name in ("bus/usb/devices", "bus/pci/devices", "dev/char"):
            (self.sys / name).mkdir(parents=True)
        self.dev.mkdir()
        self._numbers: dict[Path, tuple[int, int]] = {}
        self.machine = Machine(self.dev, self.sys, self._status)

    def _status(self, path: Path) -> os.stat_result:
        found = os.lstat(path)
        if path not in self._numbers:
            return found
        mode = stat.S_IFCHR | 0o600
        return os.stat_result(
            (mode, *found[1:_FILE_FIELDS]), {"st_rdev": os.makedev(*self._numbers[path])}
        )

    def device(self, folder: str, attributes: Mapping[str, str], driver: str = "") -> None:
        """Add a device with attributes, e.g. a USB device with ``idVendor``."""
        path = self._folder(folder)
        for name, value in attributes.items():
            (path / name).write_text(f"{value}\n")
        if driver:
            self._link(path / "driver", f"bus/any/drivers/{driver}")
        if "idVendor" in attributes:
            (self.sys / "bus/usb/devices" / path.name).symlink_to(path)
        if "numa_node" in attributes:
            (self.sys / "bus/pci/devices" / path.name).symlink_to(path)

    def node(self, folder: str, name: str, major: int, minor: int, subsystem: str = "misc") -> None:
        """Add a device node ``/dev/<name>``; ``folder`` is that of the node itself."""
        path = self._folder(folder)
        (path / "dev").write_text(f"{major}:{minor}\n")
        (path / "uevent").write_text(f"MAJOR={major}\nMINOR={minor}\nDEVNAME={name}\n")
        self._link(path / "subsystem", f"class/{subsystem}")
        (self.sys / "dev/char" / f"{major}:{minor}").symlink_to(path)
        file = self.dev / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
        self._numbers[file] = major, minor

    def unplug(self, name: str) -> None:
        """Remove a device node and its folder in sysfs."""
        file = self.dev / name
        major, minor = self._numbers.pop(file)
        link = self.sys / "dev/char" / f"{major}:{minor}"
        for child in link.resolve().iterdir():
            child.unlink()
        link.resolve().rmdir()
        link.unlink()
        file.unlink()

    def _folder(self, folder: str) -> Path:
        path = self.sys / folder.removeprefix("/")
        path.mkdir(parents=True, exist_ok=True)
        return path

    def _link(self, path: Path, target: str) -> None:
        folder = self.sys / target
        folder.mkdir(parents=True, exist_ok=True)
        path.symlink_to(folder)
