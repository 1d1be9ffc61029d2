"""Publishes the host devices that the device sets select, and gives them to containers."""

from __future__ import annotations

import contextlib
import math
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from typing import ClassVar, Final

import structlog

from dra_driver import api
from dra_driver.profiles.host import (
    containers,
    devices,
    former_names,
    history,
    number_hazards,
    offers,
    sets,
    udev,
    uevents,
)
from dra_driver.profiles.host.cdi_specs import CdiSpecs
from dra_driver.profiles.host.claim_numbers import GivenNumbers, Holding
from dra_driver.profiles.host.device_plugins import DevicePlugins
from dra_driver.profiles.host.devices import HostDevice
from dra_driver.profiles.host.fields import UNTIL_EVICTION
from dra_driver.profiles.host.machine import Machine
from dra_driver.profiles.host.other_drivers import OtherDrivers
from dra_driver.profiles.host.scans import Alarm, Scan, Scans

_log = structlog.get_logger(__name__)

#: Name of the capacity of a device that several claims can use.
SHARES: Final = "shares"
#: Part of the key of the taint for a device whose pods can reach other hardware.
_REUSED: Final = "number-reused"
_TAINTS: Final = "DRADeviceTaints"
#: Seconds between two scans while a device is settling.
_SETTLING: Final = 1.0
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
        api.Option(
            "sets",
            "",
            "Read device sets from this YAML file. By default, only the built-in sets are used.",
        ),
        api.Option("dev", "/dev", "Read the host's /dev from this directory.", _folder),
        api.Option("sysfs", "/sys", "Read sysfs from this directory.", _folder),
        api.Option(
            "cdi",
            "/etc/cdi",
            "Read CDI specs from this directory, in addition to --cdi-dir.",
            _folder,
        ),
    )

    def __init__(
        self,
        context: api.Context,
        machine: Machine | None = None,
        watch: Callable[[Callable[[], None], Callable[[], list[Path]]], None] = uevents.watch,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._context = context
        self._clock = clock
        self._pool = api.PoolName(context.node_name)
        options = context.options()
        self._sysfs = Path(options["sysfs"])
        self._machine = machine or Machine(Path(options["dev"]), self._sysfs)
        self._specs = CdiSpecs([Path(options["cdi"]), *filter(None, [context.cdi_folder])])
        self._sets = sets.Sets(())
        self._was_read = False
        #: What decided the container edits at the last discovery.
        self._edits: object = None
        self._history = history.History(
            context.plugin_dir / history.FILE, self._machine, self._specs
        )
        self._plugins = DevicePlugins(context)
        self._other_drivers = OtherDrivers(context)
        self._scans = Scans(self._machine, self._find, clock)
        self._given = GivenNumbers(context, self._machine)
        self._alarm = Alarm(context.pools_changed)
        #: The scan of the last discovery.
        self._scan = Scan(-math.inf, {}, {}, frozenset())
        #: When each unplugged device was first missed.
        self._gone: Mapping[str, float] = {}
        self._hazards = number_hazards.Hazards()
        #: For each device that overlaps another one, the device that is offered instead.
        self._instead: Mapping[str, str] = {}
        self._notes: Mapping[str, str] = {}
        #: The paths that devices of a prepared claim compete for, by the UID of the claim.
        self._clashes: dict[str, tuple[str, str]] = {}
        self._lock = threading.Lock()
        self._watch = watch
        self._watching = False
        self._read_sets()  # the kubelet may call before the first discovery

    def pools(self) -> Sequence[api.Pool]:
        """Scan the machine, and return one pool with the devices that are safe to offer."""
        if not self._watching:
            self._watching = True
            self._watch(self._context.pools_changed, self._files)
        problems = self._read_sets()
        scan = self._scans.new()
        if not self._was_read and former_names.published(self._context.plugin_dir):
            self._review(scan)
            raise api.InvalidValue(f"device sets: {problems['device sets']}")
        found = list(scan.devices.values())
        problems |= self._history.update(found)
        self._review(scan)
        offer = offers.offer(found)
        self._instead = offer.instead
        self._log_notes(found)
        withheld, reasons = self._plugins.check(self._sets, offer.devices)
        taken, rivals = self._other_drivers.check(offer.devices)
        withheld |= taken | scan.settling | self._hazards.withheld
        reasons |= rivals | self._hazards.problems | self._given.problems
        shared = containers.shared_paths(offer.devices, self._sets.sets)
        with self._lock:
            clashes = dict(self._clashes.values())
        problems = offer.notes | offer.problems | shared | clashes | reasons | problems
        published = [device for device in offer.devices if device.name not in withheld]
        return [
            api.Pool(
                self._pool,
                tuple(map(self._device, published)),
                fallbacks={_SHARING: _copies, _TAINTS: api.Fallback.PUBLISH_WITHOUT},
                evict_after=self._evict_after,
                problems=problems,
                current_name=self._current_name,
            )
        ]

    def health(self) -> Mapping[str, api.Health]:
        """Reports a device as unhealthy if it is unplugged or its device number was reused.

        This only informs its pods. The taints come from ``pools`` and the framework.
        """
        states = {}
        shared = {origin.name for origin in self._sets.sets if not origin.exclusive}
        for name, identity in self._history.known().items():
            if name in self._scan.devices or self._history.current_name(name):
                states[name] = api.Health("Healthy")
            elif self._history.is_unplugged(name):
                count = _COPIES_MAX if identity and identity.set in shared else 0
                forms = (name, *(f"{name}-share-{n}" for n in range(1, count + 1)))
                states |= dict.fromkeys(forms, api.Health("Unhealthy", "the device was unplugged"))
            elif self._history.has_nodes(name):  # only its set has changed
                states[name] = api.Health("Healthy")
        for name, reason in self._hazards.reasons.items():
            if self._original(name) not in self._gone:
                states[name] = api.Health("Unhealthy", reason)
        return states

    def _file(self) -> Path | None:
        name = self._context.options()["sets"]
        return Path(name) if name else None

    def _files(self) -> list[Path]:
        watched = udev.folders(self._machine.dev)
        if file := self._file():
            watched.append(file)
        if self._sets.use_cdi:
            watched += self._specs.files()
        return watched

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
        return {**read.notes, **read.problems, **(self._specs.problems() if read.use_cdi else {})}

    def _adopt_names(self, read: sets.Sets) -> None:
        """Add to the history what an earlier release has published but not stored there."""
        names, known = former_names.published(self._context.plugin_dir), self._history.known()
        drivers = former_names.drivers(self._context.plugin_dir)
        if not all(map(known.get, names)):
            paths = former_names.given_out(self._context.cdi_folder, self._context.driver_name)
            found = devices.find(self._machine, read.sets, self._specs, known)
            self._history.adopt(found, names, paths)
        elif any(old and not (old.place or old.platform) for old in map(known.get, drivers)):
            found = devices.find(self._machine, read.sets, self._specs, known)
            self._history.follow_drivers(found, drivers)

    def _find(self) -> list[HostDevice]:
        return devices.find(self._machine, self._sets.sets, self._specs, self._history.known())

    def _log_notes(self, found: Sequence[HostDevice]) -> None:
        """Log each set that newly finds nothing. That is normal, so there is no Event."""
        notes = offers.without_devices(self._machine, self._sets.sets, found)
        for name, text in notes.items() - self._notes.items():
            _log.info("device set finds nothing", set=name, reason=text)
        self._notes = notes

    def _review(self, scan: Scan) -> None:
        """Compare the prepared claims with the machine, and have them prepared again if needed.

        The first call always asks, because devices may have changed while no driver was running.
        """
        absent = (name for name in self._history.known() if name not in scan.devices)
        unplugged = filter(self._history.is_unplugged, absent)
        self._gone = {name: self._gone.get(name, scan.began) for name in unplugged}
        self._scan = scan
        current = cache(partial(self._device_of, scan))
        self._hazards = number_hazards.find(
            self._given.review(scan, current), scan, current, self._grace
        )
        deadlines = (time for time in self._hazards.deadlines.values() if time > scan.began)
        waits = [deadline - self._clock() for deadline in deadlines]
        self._alarm.set(min([*waits, *(_SETTLING for _ in scan.settling)], default=None))
        edits = {
            name: (containers.edits([("", device)], self._sets.sets)[0], device.obstacle)
            for name, device in scan.devices.items()
            if name not in scan.settling
        }
        state = edits, set(self._gone), set(self._hazards.problems)
        if state != self._edits:
            self._edits = state
            self._context.edits_changed()

    def _device_of(self, scan: Scan, name: str) -> HostDevice | None:
        """Returns the device that a name in a claim stands for."""
        name = name if name in scan.devices else self._original(name)
        if name not in scan.devices:
            found = None if scan is self._scan else list(scan.devices.values())
            name = self._history.current_name(name, found) or ""
        return scan.devices.get(name)

    def _grace(self, name: str) -> float:
        """Returns the seconds until eviction that the device's set configures."""
        identity = self._history.known().get(self._original(name))
        graces = (s.evict_after for s in self._sets.sets if identity and s.name == identity.set)
        return next(graces, UNTIL_EVICTION)

    def _original(self, name: str) -> str:
        """Returns the name of the device that a copy stands for; other names are unchanged."""
        return name if self._history.knows(name) else former_names.COPY.sub("", name)

    def _current_name(self, name: str) -> str | None:
        """Returns the name under which a removed device's hardware is offered now, if any."""
        name = self._original(name)
        current = name if name in self._instead else self._history.current_name(name)
        return self._instead.get(current or "", current)

    def _evict_after(self, device: api.Device) -> float | None:
        """Returns the seconds after which a removed device's pods are evicted; None keeps them."""
        name, scanned = self._original(device.name), self._scan.began
        if self._hazards.deadlines.get(device.name, math.inf) <= scanned:
            return 0.0
        known = {found.name: found.evict_after for found in self._sets.sets}
        grace, since = known.get(str(device.attributes.get("set", ""))), self._gone.get(name)
        if grace is None or since is None or not self._history.is_unplugged(name):
            return None
        if scanned < since + grace <= self._clock():  # it may be back under another number
            self._context.pools_changed()
            return None
        return grace

    def _taints(self, name: str) -> tuple[api.DeviceTaint, ...]:
        """Returns a taint if the device's pods can reach other hardware by a reused number.

        The pods of a withheld device follow the taints of the one that is offered instead.
        """
        deadlines = self._hazards.deadlines.items()
        times = [time for other, time in deadlines if name in (other, self._instead.get(other))]
        if not times:
            return ()
        effect = "NoExecute" if min(times) <= self._scan.began else "NoSchedule"
        return (api.DeviceTaint(f"{self._context.driver_name.lower()}/{_REUSED}", effect),)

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
            # The function may just have been removed, or its address may be no valid pciBusID.
            with contextlib.suppress(api.DraError):
                attributes |= api.Sysfs(self._sysfs).pci_attributes(
                    hardware.pci, require_root=False
                )
        device = api.Device(api.DeviceName(found.name), attributes, taints=self._taints(found.name))
        if found.origin.exclusive:
            return device
        return replace(
            device, allow_multiple_allocations=True, capacity=_capacity(found.origin.shares)
        )

    def prepare(
        self, claim: api.Claim, results: Sequence[api.AllocationResult]
    ) -> Sequence[api.ContainerEdits]:
        uid = str(claim.metadata.uid)
        holding = self._given.read(uid)
        try:
            return self._prepare(claim, results, holding)
        except api.PreparationFailed as error:
            # DeviceAbsent removes the nodes from the CDI file, as they may lead to other hardware.
            gone = (self._original(result.device) for result in results)
            absent = (name for name in gone if self._device_of(self._scans.last(), name) is None)
            if (holding and holding.reused) or any(map(self._history.is_unplugged, absent)):
                raise api.DeviceAbsent(str(error)) from error
            raise

    def _devices(
        self, results: Sequence[api.AllocationResult], *, is_new: bool
    ) -> tuple[Scan, list[HostDevice]]:
        """Returns a current scan and the allocated devices in it. Raises if one is unusable."""
        scan = self._scans.last()
        found = [self._device_of(scan, result.device) for result in results]
        # A prepared claim whose device returns is prepared again after the next discovery.
        if not all(self._scans.is_current(scan, d) if d else not is_new for d in found):
            scan = self._scans.after(scan)
            found = [self._device_of(scan, result.device) for result in results]
        for result, device in zip(results, found, strict=True):
            if device is None:
                raise api.PreparationFailed(
                    f"device {result.device!r} is not plugged in, or its device set or CDI spec "
                    "was removed; restore it, or delete the pod to get another device allocated"
                )
            if device.name in scan.settling:
                raise api.DeviceAbsent(
                    f"device {result.device!r} was just plugged in, and may not have all its "
                    "nodes yet; the kubelet will retry"
                )
            if device.obstacle:
                raise api.PreparationFailed(f"device {result.device!r}: {device.obstacle}")
        return scan, [device for device in found if device]

    def _prepare(
        self, claim: api.Claim, results: Sequence[api.AllocationResult], holding: Holding | None
    ) -> Sequence[api.ContainerEdits]:
        if not self._was_read:
            raise api.PreparationFailed(
                "the file of device sets cannot be read; see the Events of the Node, and correct it"
            )
        for reuse in holding.reused if holding else ():
            if reuse.is_cdi_name:  # the kubelet keeps the names that it was told
                raise api.PreparationFailed(f"{reuse.path} is another device now; delete the pod")
        held = {item.device for item in holding.given} if holding else set()
        scan, found = self._devices(results, is_new=any(r.device not in held for r in results))
        pairs = list(zip(results, found, strict=True))
        ordinary = [(str(result.device), d) for result, d in pairs if not result.admin_access]
        self._plugins.refuse_if_held(self._sets, [device for _, device in ordinary])
        edits, clashes = containers.edits([(r.request, d) for r, d in pairs], self._sets.sets)
        uid, name = str(claim.metadata.uid), f"{claim.metadata.namespace}/{claim.metadata.name}"
        self._given.add(uid, name, ordinary, scan)
        if clashes:
            text = f"{'; '.join(clashes)}; give each set an alias or mountPath of its own"
            with self._lock:
                is_new = self._clashes.get(uid) != (f"claim {name}", text)
                self._clashes[uid] = f"claim {name}", text
            if is_new:
                self._context.pools_changed()
        return edits

    def unprepare(self, claim: api.ClaimReference) -> None:
        with self._lock:
            self._clashes.pop(claim.uid, None)
        holding = self._given.read(claim.uid)
        self._given.remove(claim.uid)
        if (holding and holding.reused) or claim.uid in self._hazards.claims:
            self._context.pools_changed()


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
