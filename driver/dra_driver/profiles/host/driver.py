"""Publishes the host devices that the device sets select, and gives them to containers."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import ClassVar, Final

from dra_driver import api
from dra_driver.profiles.host import devices, sets, uevents
from dra_driver.profiles.host.cdi_specs import CdiSpecs
from dra_driver.profiles.host.devices import HostDevice
from dra_driver.profiles.host.history import History
from dra_driver.profiles.host.machine import Machine

#: Name of the capacity of a device that several claims can use.
SHARES: Final = "shares"
#: Domains of the extended resources of generic-device-plugin, now and before its version 0.2.0.
PLUGIN_DOMAINS: Final = (sets.DOMAIN, "squat.ai")
#: The file in the driver's folder that says which hardware each name stood for.
HISTORY: Final = "host-devices.json"
_SHARING: Final = "DRAConsumableCapacity"
#: A cluster without that feature gets copies of a shared device: at most one for each pod that a
#: kubelet runs by default.
_COPIES_MAX: Final = 110
_COPY: Final = re.compile(r"-share-\d+$")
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
        self._sets = sets.parse("")
        self._read_sets()  # the kubelet may call before the first discovery
        self._edits: dict[str, api.ContainerEdits] = {}
        self._history = History(context.plugin_dir / HISTORY, self._machine, self._specs)
        self._watch = watch
        self._watching = False

    def pools(self) -> Sequence[api.Pool]:
        if not self._watching:
            self._watching = True
            self._watch(self._context.pools_changed, self._files)
        problems = self._read_sets()
        found = self._find()
        problems |= self._history.update(found)
        self._report_changed_edits(found)
        problems = devices.overlaps(devices.offered(found)) | problems
        advertised = self._advertised(found)
        for name in sorted(advertised):
            problems[f"set {name}"] = (
                f"withheld, because a device plugin on this node still offers {advertised[name]}; "
                "remove the device from the plugin's configuration, or the plugin from the node"
            )
        published = [
            device
            for device in devices.offered(found)
            if not (device.origin.exclusive and device.origin.name in advertised)
        ]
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

    def _file(self) -> Path | None:
        name = self._context.options()["sets"]
        return Path(name) if name else None

    def _files(self) -> list[Path]:
        file = self._file()
        return [*([file] if file else []), *(self._specs.files() if self._sets.use_cdi else [])]

    def _read_sets(self) -> dict[str, str]:
        """Reload the device sets and return errors. Keep the old sets if the file is invalid."""
        try:
            self._sets = sets.read(self._file())
        except api.InvalidValue as error:
            return {"device sets": f"{error}; the previous sets stay in use"}
        return {**self._sets.problems, **(self._specs.problems() if self._sets.use_cdi else {})}

    def _find(self) -> list[HostDevice]:
        return devices.find(self._machine, self._sets.sets, self._specs)

    def _report_changed_edits(self, found: Sequence[HostDevice]) -> None:
        """Ask the framework to prepare claims again if device nodes, such as /dev/ttyUSB0, changed.

        The first call always asks, because devices may have changed while no driver was running.
        """
        edits = self._edits | {device.name: _edits(device) for device in found}
        if edits != self._edits:
            self._edits = edits
            self._context.edits_changed()

    def _advertised(self, found: Sequence[HostDevice]) -> dict[str, str]:
        """Finds device sets (configured groups of devices) that a device plugin also offers.

        Maps each set's name to the plugin's extended resource, such as ``nvidia.com/gpu``.
        """
        kinds = {d.origin.name: d.origin.cdi.partition("=")[0] for d in found if d.origin.exclusive}
        if not kinds:
            return {}
        domains = {self._sets.domain, *PLUGIN_DOMAINS}
        capacity = self._context.node_capacity()
        return {
            name: resource
            for name, kind in kinds.items()
            for resource in (kind, *(f"{domain}/{name}" for domain in domains))
            if capacity.get(resource, "0") != "0"
        }

    def _original(self, name: str) -> str:
        """Returns the name of the device that a copy stands for; other names are unchanged."""
        return name if self._history.knows(name) else _COPY.sub("", name)

    def _current_name(self, name: str) -> str | None:
        return self._history.current_name(self._original(name))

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
        found = self._find()
        present = {device.name: device for device in found}
        edits = []
        for result in results:
            name = result.device if result.device in present else self._original(result.device)
            device = present.get(name) or present.get(self._history.current_name(name, found) or "")
            if device is None:
                raise api.PreparationFailed(
                    f"device {result.device!r} is not plugged in, or its device set or CDI spec "
                    "was removed; restore it, or delete the pod to get another device allocated"
                )
            edits.append(_edits(device))
        return edits

    def unprepare(self, claim: api.ClaimReference) -> None:
        """Does nothing, because ``prepare`` changes no device."""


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


def _edits(device: HostDevice) -> api.ContainerEdits:
    if device.cdi:
        return api.ContainerEdits(env=device.origin.env, cdi_devices=(device.cdi,))
    named = {**{node.path: node for node in device.nodes}, **device.names}
    return api.ContainerEdits(
        env=device.origin.env,
        device_nodes=tuple(
            api.DeviceNode(path, n.kind, n.major, n.minor, n.permissions, host_path=n.path)
            for path, n in named.items()
        ),
    )
