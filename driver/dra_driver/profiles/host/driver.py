"""Publishes the host devices that the device sets select, and gives them to containers."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import ClassVar, Final

import structlog

from dra_driver import api
from dra_driver.profiles.host import (
    containers,
    devices,
    former_names,
    history,
    offers,
    sets,
    uevents,
)
from dra_driver.profiles.host.cdi_specs import CdiSpecs
from dra_driver.profiles.host.devices import HostDevice
from dra_driver.profiles.host.machine import Machine
from dra_driver.profiles.host.other_drivers import OtherDrivers
from dra_driver.profiles.host.plugins import DevicePlugins

_log = structlog.get_logger(__name__)

#: Name of the capacity of a device that several claims can use.
SHARES: Final = "shares"
_SHARING: Final = "DRAConsumableCapacity"
#: A cluster without that feature gets copies of a shared device: at most one for each pod that a
#: kubelet runs by default.
_COPIES_MAX: Final = 110
_ONE: Final = api.Quantity.parse("1")
_TEXT_MAX: Final = 64


def _folder(text: str) -> Path:
    path = Path(text)
    if not path.is_absolute():
        raise ValueError("expected an absolute path")
    return path


class HostProfile:
    """Publishes the host devices that the configuration selects, in a pool named after the Node."""

    SUMMARY: ClassVar[str] = "device nodes of the host: /dev/fuse, render nodes, USB sticks"
    DRIVER_NAME: ClassVar[str] = "host.dragoman.internal"
    OPTIONS: ClassVar[Sequence[api.Option]] = (
        api.Option("sets", "", "YAML file with device sets; empty: only the default sets"),
        api.Option("dev", "/dev", "where /dev of the host is mounted", _folder),
        api.Option("sysfs", "/sys", "where sysfs is mounted", _folder),
        api.Option("cdi", "/etc/cdi", "folder with CDI specs, besides --cdi-dir", _folder),
    )

    def __init__(
        self,
        context: api.Context,
        machine: Machine | None = None,
        watch: Callable[[Callable[[], None], Callable[[], list[Path]]], None] = uevents.watch,
    ) -> None:
        self._context = context
        self._pool = api.PoolName(context.node_name)
        options = context.options()
        self._sysfs = Path(options["sysfs"])
        self._machine = machine or Machine(Path(options["dev"]), self._sysfs)
        self._specs = CdiSpecs([Path(options["cdi"]), *filter(None, [context.cdi_folder])])
        self._sets = sets.Sets(())
        self._was_read = False
        self._edits: dict[str, api.ContainerEdits] = {}
        self._history = history.History(
            context.plugin_dir / history.FILE, self._machine, self._specs
        )
        self._plugins = DevicePlugins(context)
        self._other_drivers = OtherDrivers(context)
        self._present: set[str] = set()
        self._instead: Mapping[str, str] = {}
        self._notes: Mapping[str, str] = {}
        #: The paths that devices of a prepared claim compete for, by the UID of the claim.
        self._clashes: dict[str, tuple[str, str]] = {}
        self._lock = threading.Lock()
        self._watch = watch
        self._watching = False
        self._read_sets()  # the kubelet may call before the first discovery

    def pools(self) -> Sequence[api.Pool]:
        if not self._watching:
            self._watching = True
            self._watch(self._context.pools_changed, self._files)
        problems = self._read_sets()
        if not self._was_read and former_names.published(self._context.plugin_dir):
            raise api.InvalidValue(f"device sets: {problems['device sets']}")
        found = self._find()
        problems |= self._history.update(found)
        self._report_changed_edits(found)
        offer = offers.offer(found)
        self._present, self._instead = {device.name for device in found}, offer.instead
        self._log_notes(found)
        withheld, reasons = self._plugins.check(self._sets, offer.devices)
        taken, rivals = self._other_drivers.check(offer.devices)
        withheld, reasons = withheld | taken, reasons | rivals
        shared = containers.shared_paths(offer.devices, self._sets.sets)
        with self._lock:
            clashes = dict(self._clashes.values())
        problems = offer.notes | offer.problems | shared | clashes | reasons | problems
        published = [device for device in offer.devices if device.name not in withheld]
        return [
            api.Pool(
                self._pool,
                tuple(map(self._device, published)),
                fallbacks={_SHARING: _copies},
                evict_after=self._evict_after,
                problems=problems,
                current_name=self._current_name,
            )
        ]

    def health(self) -> Mapping[str, api.Health]:
        """The framework already taints an unplugged device, so this only tells its pods."""
        states = {}
        shared = {origin.name for origin in self._sets.sets if not origin.exclusive}
        for name, identity in self._history.known().items():
            if name in self._present or self._history.current_name(name):
                states[name] = api.Health("Healthy")
            elif self._history.is_unplugged(name):
                count = _COPIES_MAX if identity and identity.set in shared else 0
                forms = (name, *(f"{name}-share-{n}" for n in range(1, count + 1)))
                states |= dict.fromkeys(forms, api.Health("Unhealthy", "the device was unplugged"))
            elif self._history.has_nodes(name):  # only its set has changed
                states[name] = api.Health("Healthy")
        return states

    def _file(self) -> Path | None:
        name = self._context.options()["sets"]
        return Path(name) if name else None

    def _files(self) -> list[Path]:
        file = self._file()
        return [*([file] if file else []), *(self._specs.files() if self._sets.use_cdi else [])]

    def _read_sets(self) -> dict[str, str]:
        """Reload the device sets and return errors. Keep the old sets if the file is invalid."""
        try:
            read = sets.read(self._file())
        except api.InvalidValue as error:
            if self._was_read:
                return {"device sets": f"{error}; the previous sets stay in use"}
            return {"device sets": f"{error}; no set is in use until the file is corrected"}
        if not self._was_read:
            self._adopt_names(read)
        self._sets, self._was_read = read, True
        return {**read.problems, **(self._specs.problems() if read.use_cdi else {})}

    def _adopt_names(self, read: sets.Sets) -> None:
        names, known = former_names.published(self._context.plugin_dir), self._history.known()
        if not all(map(known.get, names)):
            paths = former_names.given_out(self._context.cdi_folder, self._context.driver_name)
            found = devices.find(self._machine, read.sets, self._specs, known)
            self._history.adopt(found, names, paths)

    def _find(self) -> list[HostDevice]:
        return devices.find(self._machine, self._sets.sets, self._specs, self._history.known())

    def _log_notes(self, found: Sequence[HostDevice]) -> None:
        """No Event: on most nodes it is normal that a set finds nothing."""
        notes = offers.without_devices(self._machine, self._sets.sets, found)
        for name, text in notes.items() - self._notes.items():
            _log.info("device set finds nothing", set=name, reason=text)
        self._notes = notes

    def _report_changed_edits(self, found: Sequence[HostDevice]) -> None:
        """Ask the framework to prepare claims again if device nodes, such as /dev/ttyUSB0, changed.

        The first call always asks, because devices may have changed while no driver was running.
        """
        edits = self._edits | {
            device.name: containers.edits([("", device)], self._sets.sets)[0][0] for device in found
        }
        if edits != self._edits:
            self._edits = edits
            self._context.edits_changed()

    def _original(self, name: str) -> str:
        """Returns the name of the device that a copy stands for; other names are unchanged."""
        return name if self._history.knows(name) else former_names.COPY.sub("", name)

    def _current_name(self, name: str) -> str | None:
        name = self._original(name)
        current = name if name in self._instead else self._history.current_name(name)
        return self._instead.get(current or "", current)

    def _evict_after(self, device: api.Device) -> float | None:
        if not self._history.is_unplugged(self._original(device.name)):
            return None
        known = {found.name: found.evict_after for found in self._sets.sets}
        return known.get(str(device.attributes.get("set", "")))

    def _device(self, found: HostDevice) -> api.Device:
        hardware = found.hardware
        texts = {
            "set": found.origin.name,
            "vendor": hardware.vendor,
            "product": hardware.product,
            "serial": hardware.serial,
            "port": hardware.port,
            "model": hardware.model,
            "driver": hardware.driver,
        }
        attributes: dict[str, api.AttributeValue] = {k: v[:_TEXT_MAX] for k, v in texts.items()}
        if hardware.pci:
            # The attributes are unknown if PCI is behind another bus, as on many ARM boards.
            with contextlib.suppress(api.DraError):
                attributes |= api.Sysfs(self._sysfs).pci_attributes(hardware.pci)
        device = api.Device(api.DeviceName(found.name), attributes)
        if found.origin.exclusive:
            return device
        return replace(
            device, allow_multiple_allocations=True, capacity=_capacity(found.origin.shares)
        )

    def prepare(
        self, claim: api.Claim, results: Sequence[api.AllocationResult]
    ) -> Sequence[api.ContainerEdits]:
        if not self._was_read:
            raise api.PreparationFailed(
                "the file of device sets cannot be read; see the Events of the Node, and correct it"
            )
        found = self._find()
        present = {device.name: device for device in found}
        wanted = []
        for result in results:
            name = result.device if result.device in present else self._original(result.device)
            device = present.get(name) or present.get(self._history.current_name(name, found) or "")
            if device is None:
                raise api.PreparationFailed(
                    f"device {result.device!r} is not plugged in, or its device set or CDI spec "
                    "was removed; restore it, or delete the pod to get another device allocated"
                )
            wanted.append((result.request, device))
        ordinary = [d for (_, d), r in zip(wanted, results, strict=True) if not r.admin_access]
        self._plugins.refuse_if_held(self._sets, ordinary)
        edits, clashes = containers.edits(wanted, self._sets.sets)
        if clashes:
            about = claim.metadata
            text = f"{'; '.join(clashes)}; give each set an alias or mountPath of its own"
            with self._lock:
                self._clashes[str(about.uid)] = f"claim {about.namespace}/{about.name}", text
            self._context.pools_changed()
        return edits

    def unprepare(self, claim: api.ClaimReference) -> None:
        with self._lock:
            self._clashes.pop(claim.uid, None)


def _capacity(shares: int | None) -> Mapping[str, api.Capacity]:
    if shares is None:
        return {}
    count = api.Quantity.parse(str(shares))
    allowed = api.RequestRange(minimum=_ONE, maximum=count, step=_ONE)
    return {SHARES: api.Capacity(count, api.RequestPolicy(default=_ONE, valid_range=allowed))}


def _copies(device: api.Device) -> Sequence[api.Device]:
    """Split a shared device into exclusive copies, for clusters without device sharing."""
    capacity = device.capacity.get(SHARES)
    count = min(capacity.value.value(), _COPIES_MAX) if capacity else _COPIES_MAX
    single = replace(device, allow_multiple_allocations=None, capacity={})
    return [
        replace(single, name=api.DeviceName(f"{device.name}-share-{n}"))
        for n in range(1, count + 1)
    ]
