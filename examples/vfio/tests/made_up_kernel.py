"""A made-up /sys and /dev that react to writes as Linux 6.12 does. All state is in the files."""

import errno
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest import mock

from dra_driver import api

from vfio_driver import VfioDriver, pci
from vfio_driver.driver import SYS

#: They stand for the device numbers of groups. The kernel always hands out the lowest free one.
NUMBERS = ("/dev/zero", "/dev/random", "/dev/urandom")
NETWORK_DRIVER = "e1000e"


def refusal(number: int) -> OSError:
    return OSError(number, os.strerror(number))


class Kernel:
    def __init__(self, root: Path) -> None:
        self.sys = root / "sys"
        self.dev = root / "dev"
        self.drivers = self.sys / "bus/pci/drivers"
        self.devices = self.sys / "bus/pci/devices"

    def boot(self) -> None:
        """Start with no card."""
        for folder in (self.sys, self.dev):
            shutil.rmtree(folder, ignore_errors=True)
        for folder in (self.devices, self.drivers / pci.VFIO, self.dev / "vfio"):
            folder.mkdir(parents=True)
        (self.dev / "vfio/vfio").symlink_to(os.devnull)

    def options(self, *addresses: str) -> dict[str, str]:
        return {"sys": str(self.sys), "dev": str(self.dev), "addresses": ",".join(addresses)}

    def plug(
        self, address: str, group: int, driver: str = "acme", *, resets: str = "flr", **files: str
    ) -> None:
        """Add a function with its own methods of reset. `kind` in `files` stands for `class`."""
        path = self.sys / "devices/pci0000:00" / address
        path.mkdir(parents=True)
        defaults = {"vendor": "0x1af4", "device": "0x1044", "numa_node": "0"}
        defaults["class"] = files.pop("kind", "0x120000")
        methods = resets.split()
        if self._can_reset_bus(address):  # the method stays listed when other functions follow
            methods.append("bus")
        if methods:
            defaults |= {"reset": "", "reset_method": " ".join(methods)}
        for name, text in (defaults | {"driver_override": "(null)"} | files).items():
            (path / name).write_text(f"{text}\n")
        (self.devices / address).symlink_to(path)
        members = self.sys / f"kernel/iommu_groups/{group}/devices"
        members.mkdir(parents=True, exist_ok=True)
        (members / address).symlink_to(path)
        (path / "iommu_group").symlink_to(members.parent)
        if driver:
            (self.drivers / driver).mkdir(exist_ok=True)
            self._attach(address, driver)

    def unplug(self, address: str) -> None:
        """While a process holds the card, the kernel only gets as far as the link `driver`."""
        path = self.devices / address
        if self._is_held(address):
            (path / "driver").unlink()
            return
        self._detach(address)
        (path / "iommu_group/devices" / address).unlink()
        shutil.rmtree(path.resolve())
        path.unlink()

    def rebind(self, address: str, driver: str) -> None:
        """Act as an admin who gives the function to a host driver."""
        self.store(self.devices / address / "driver_override", "")
        self.store(self.devices / address / "driver/unbind", address)
        self.store(self.drivers / driver / "bind", address)

    def driver(self, address: str) -> str:
        link = self.devices / address / "driver"
        return link.readlink().name if link.is_symlink() else ""

    def override(self, address: str) -> str:
        return (self.devices / address / "driver_override").read_text().strip()

    def memory(self, address: str) -> Path:
        """Stands for what a tenant leaves on the card. A reset removes it."""
        return self.devices / address / "memory"

    @contextmanager
    def holding(self, address: str) -> Iterator[None]:
        """Act as a process that has the card open."""
        marker = (self.devices / address / "iommu_group").resolve() / "held"
        marker.touch()
        yield
        marker.unlink()

    def store(self, file: Path, text: str) -> None:
        value = text.strip()
        if not file.parent.exists():
            raise refusal(errno.ENOENT)
        match file.name:
            case "driver_override":
                file.write_text(f"{value or '(null)'}\n")
            case "reset" if not file.exists():
                raise refusal(errno.EACCES)
            case "reset" if not self._can_reset(file.parent):
                raise refusal(errno.ENOTTY)
            case "reset":  # the kernel does that even under a process or a host's driver
                self.memory(file.parent.name).unlink(missing_ok=True)
            case "unbind":
                assert not self._is_held(value), "this unbind would block beyond any signal"
                self._detach(value)
            case "bind":
                self._bind(value, file.parent.name)
            case _:
                raise refusal(errno.EACCES)

    def open_group(self, group: Path) -> int:
        if (self.sys / "kernel/iommu_groups" / group.name / "held").exists():
            raise refusal(errno.EBUSY)
        return os.open(os.devnull, os.O_RDWR)

    def _can_reset(self, path: Path) -> bool:
        if (path / "reset").read_text().strip() == "broken":
            return False
        if not (path / "reset_method").exists():  # before Linux 5.15
            return True
        methods = (path / "reset_method").read_text().split()
        return any(not m.endswith("bus") or self._can_reset_bus(path.name) for m in methods)

    def _can_reset_bus(self, address: str) -> bool:
        """Only a function that is alone behind a bridge can have its bus reset."""
        domain, bus, _ = address.split(":")
        on_bus = {path.name for path in self.devices.glob(f"{domain}:{bus}:*")}
        return bus != "00" and on_bus <= {address}

    def _is_held(self, address: str) -> bool:
        return (self.devices / address / "iommu_group/held").exists()

    def _bind(self, address: str, driver: str) -> None:
        matching = (driver,) if driver == pci.VFIO else (driver, "(null)")
        if not (self.devices / address).exists() or self.override(address) not in matching:
            raise refusal(errno.ENODEV)
        if self.driver(address):
            raise refusal(errno.EBUSY)
        self._attach(address, driver)

    def _attach(self, address: str, driver: str) -> None:
        path = self.devices / address
        (path / "driver").symlink_to(self.drivers / driver)
        if driver == NETWORK_DRIVER:
            (path / "net/eth1").mkdir(parents=True)
            (path / "net/eth1/flags").write_text("0x1002\n")
        if driver == pci.VFIO and not self._group_file(address).exists():
            taken = {str(file.readlink()) for file in (self.dev / "vfio").iterdir()}
            self._group_file(address).symlink_to(next(n for n in NUMBERS if n not in taken))

    def _detach(self, address: str) -> None:
        path = self.devices / address
        (path / "driver").unlink(missing_ok=True)
        shutil.rmtree(path / "net", ignore_errors=True)
        members = (path / "iommu_group/devices").iterdir()
        if pci.VFIO not in (self.driver(member.name) for member in members):
            self._group_file(address).unlink(missing_ok=True)

    def _group_file(self, address: str) -> Path:
        return self.dev / "vfio" / (self.devices / address / "iommu_group").readlink().name


class DriverOnMadeUpKernel(VfioDriver):
    """For a sandbox, where the driver has a process of its own."""

    def __init__(self, context: api.Context) -> None:
        kernel = Kernel(context.option(SYS).parent)
        mock.patch.multiple(pci, store=kernel.store, open_group=kernel.open_group).start()
        super().__init__(context)
