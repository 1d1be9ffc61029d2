"""A vendor's driver for tests: ``python -m dra_testing.sample_drivers.vendor_driver``.

The name of a device determines what ``prepare`` does, see :meth:`VendorDriver._edits`. The profile
``vendor`` records all calls of the driver in a file, in the folder that the option ``folder``
names. ``plain`` is a second profile with other options.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar, Literal

from dra_driver import api
from dra_driver.app import main
from dra_driver.linux import commands

#: Is in exceptions, local variables and arguments of commands, and must not be logged.
SECRET = "token-5f2c"

#: Commands by kind of device, with their timeout in seconds. ``{folder}`` is the option.
COMMANDS: Mapping[str, tuple[tuple[str, ...], float]] = {
    "cat": (("cat",), 30.0),
    "flood": (("yes",), 30.0),
    "absent": (("no-such-program", SECRET), 30.0),
    "failing": (("sh", "-c", "echo first >&2; echo the disk is full >&2; exit 3", SECRET), 30.0),
    "noisy": (("sh", "-c", "head -c 300000 /dev/zero >&2; head -c 300000 /dev/zero"), 30.0),
    # Writes its PID and that of a child, which does not end either.
    "endless": (
        ("sh", "-c", 'sleep 600 & echo $$ $! > "$0.new"; mv "$0.new" "$0"; wait', "{folder}/pids"),
        1.0,
    ),
}


@dataclass(frozen=True)
class Sharing:
    """Parameters of the devices ``configured-…``."""

    time_slice: Literal["Short", "Long"] = "Short"


ALL_EDITS = api.ContainerEdits(
    device_nodes=(api.DeviceNode("/dev/x", "c", 1, 3, host_path="/dev/null"),),
    mounts=(api.Mount("/host", "/container"),),
    hooks=(api.Hook("createContainer", "/bin/true", ("true",), {"A": "1"}, 5),),
    additional_gids=(44,),
)


#: The partitions of a card with 4 slots, and the slots that each consumes.
PARTS = {"part-whole": 4, "part-half-0": 2, "part-half-1": 2, "part-half-2": 2, "part-quarter": 1}


def _slots(count: int) -> dict[str, api.Counter]:
    return {"slots": api.Counter(api.Quantity.parse(str(count)))}


def _part(name: str, slots: int, **fields: Any) -> api.Device:
    consumed = api.CounterConsumption("card", _slots(slots))
    return api.Device(api.DeviceName(name), {"part": name}, consumes_counters=(consumed,), **fields)


class VendorDriver:
    SUMMARY: ClassVar[str] = "for tests"
    DRIVER_NAME: ClassVar[str] = "vendor.example.com"
    SERIALIZE_CALLS: ClassVar[bool] = False
    OPTIONS: ClassVar[Sequence[api.Option]] = (
        api.Option("folder", "/", "folder of barriers and calls"),
        api.Option("count", "1", "number of devices", int),
        api.Option("shared", "", "memory of the device 'shared', which several claims can have"),
        api.Option("card", "", "if not empty, there are the partitions 'part-…' of a card"),
        api.Option("seconds", "0", "that unprepare takes", float),
    )

    def __init__(self, context: api.Context) -> None:
        self._context = context
        self._suffix = ""

    @property
    def _folder(self) -> Path:
        return Path(self._context.options()["folder"])

    def pools(self) -> Sequence[api.Pool]:
        """The file ``suffix`` changes what ``prepare`` returns.

        Devices named in the file ``hidden`` are left out. Fails while there is a file ``broken``,
        and waits while there is a file ``scanning``.
        """
        while (self._folder / "scanning").exists():
            time.sleep(0.02)
        if (self._folder / "broken").exists():
            raise api.PreparationFailed("the bus does not answer")
        before, self._suffix = self._suffix, self._read("suffix")
        if self._suffix != before:
            self._context.edits_changed()
        count = int(self._context.options()["count"])
        devices = [api.Device(api.DeviceName(f"plain-{i}")) for i in range(count)]
        if memory := self._context.options()["shared"]:
            capacity = {"memory": api.Capacity.of(memory)}
            devices.append(
                api.Device(
                    api.DeviceName("shared"), capacity=capacity, allow_multiple_allocations=True
                )
            )
        sets: tuple[api.CounterSet, ...] = ()
        if self._context.options()["card"]:
            sets = (api.CounterSet("card", _slots(4)),)
            devices += [_part(name, slots) for name, slots in PARTS.items()]
            large = {"memory": api.Capacity.of("8Gi")}
            devices += [_part("part-shared", 2, capacity=large, allow_multiple_allocations=True)]
        reported = tuple(d for d in devices if d.name not in self._read("hidden").split())
        return [api.Pool(api.PoolName(self._context.node_name), reported, sets)]

    def prepare(
        self, claim: api.Claim, results: Sequence[api.AllocationResult]
    ) -> Any:  # some devices return something invalid
        """Fails while the folder has a file ``unplugged``."""
        self._record("prepare", claim.reference.uid)
        if (self._folder / "unplugged").exists():
            raise api.DeviceAbsent("the device is unplugged")
        answers = [self._edits(claim, result) for result in results]
        return None if None in answers else [edits for edits in answers if edits != "drop"]

    def unprepare(self, claim: api.ClaimReference) -> None:
        """Fails while the folder has a file ``busy``."""
        self._record("unprepare", claim.uid)
        time.sleep(float(self._context.options()["seconds"]))
        if (self._folder / "busy").exists():
            raise api.PreparationFailed("the device is busy")

    def _read(self, name: str) -> str:
        path = self._folder / name
        return path.read_text() if path.exists() else ""

    def _record(self, verb: str, uid: str) -> None:
        with (self._folder / "calls").open("a") as file:
            file.write(f"{verb} {uid}\n")

    def _value(self, claim: api.Claim, result: api.AllocationResult) -> str:
        if result.device.startswith("configured"):
            return api.configuration(claim, result, Sharing).time_slice
        return result.device + self._suffix

    def _edits(self, claim: api.Claim, result: api.AllocationResult) -> Any:
        kind, _, rest = result.device.partition("-")
        secret = SECRET + rest
        match kind:
            case "plain" | "shared" | "configured" | "foreign" | "part":
                # A foreign device is in the CDI spec of another vendor, too.
                others = (f"other.example.com/card={rest}",) if kind == "foreign" else ()
                env = {"VENDOR": self._value(claim, result)}
                return api.ContainerEdits(env=env, cdi_devices=others)
            case "described":
                data = {"suffix": self._suffix} if self._suffix != "none" else None
                return api.PreparedDevice(api.ContainerEdits(env={"VENDOR": rest}), data=data)
            case "slow":  # until the test opens the FIFO; fails with what it writes
                if error := (self._folder / f"barrier-{rest}").read_text():
                    raise api.PreparationFailed(error)
                return api.ContainerEdits(env={"VENDOR": result.device})
            case "bug":
                raise ValueError(f"cannot log in with {secret}")
            case "exit":
                sys.exit(f"cannot log in with {secret}")
            case "surrogate":  # as in the name of a file that is not UTF-8
                raise api.PreparationFailed(f"cannot read {os.fsdecode(b'/dev/x-%cy' % 0xFF)}")
            case "none" | "few" | "invalid" | "edits":
                return {"none": None, "few": "drop", "invalid": 17, "edits": ALL_EDITS}[kind]
        argv, seconds = COMMANDS[kind]
        given = [part.replace("{folder}", str(self._folder)) for part in argv]
        stdin = str(claim.reference.uid).encode()
        output = commands.run(given, timeout=seconds, stdin=stdin)
        if kind == "cat" and output != stdin:
            raise api.PreparationFailed(f"cat answered {output!r}")
        return api.ContainerEdits(env={"VENDOR": result.device})


class PlainDriver(VendorDriver):
    """The same driver with other options."""

    OPTIONS: ClassVar[Sequence[api.Option]] = (api.Option("colour", "red", "of the paint"),)


if __name__ == "__main__":
    raise SystemExit(main(profiles={"vendor": VendorDriver, "plain": PlainDriver}))
