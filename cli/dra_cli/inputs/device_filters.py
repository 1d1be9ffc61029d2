"""The names and flags that choose which devices ``dra devices`` lists."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass

from dra_cli.inputs.named_devices import is_named
from dra_cli.inputs.suggestions import nearest
from dra_core.cel import CelError
from dra_core.cluster.inventory import ListedDevice
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import InvalidValue


@dataclass(frozen=True, slots=True)
class Filters:
    """A predicate that is true for the devices that match all names and flags."""

    driver: str | None
    pool: str | None
    node: str | None
    namespace: str | None
    selectors: Sequence[str]
    states: Collection[str]
    free: bool
    names: Sequence[str] = ()

    def __call__(self, device: ListedDevice) -> bool:
        return (
            all(name in _flag_values(device, flag) for flag, name in self._set_flags())
            and (not self.names or any(is_named(device.published, name) for name in self.names))
            and (not self.free or device.has_room)
            and (not self.states or any(state.value in self.states for state in device.states))
            and all(_selects(expression, device) for expression in self.selectors)
        )

    def unknown_names(self, devices: Sequence[ListedDevice]) -> Iterator[str]:
        """Yields a message for each name that none of these devices has."""
        for name in self.names:
            if any(is_named(item.published, name) for item in devices):
                continue
            parts = name.count("/") + 1
            hint = nearest(name, {"/".join(item.published.id[-parts:]) for item in devices})
            if any(name in _flag_values(item, "node") for item in devices):
                hint = f"; for the devices of that node, use --node {name}"
            yield f"there is no device {name!r}{hint}"

    def why_none(self, devices: Sequence[ListedDevice]) -> Iterator[str]:
        """Yields why none of these devices passes."""
        misses = []
        for flag, name in self._set_flags():
            existing = {item for device in devices for item in _flag_values(device, flag)}
            if name not in existing:
                misses.append(f"no device matches --{flag} {name!r}{nearest(name, existing)}")
        yield from misses
        if len(devices) == 1 and not misses:
            yield "the only device does not match the flags"
        elif devices and not misses:
            yield f"none of {len(devices)} devices matches the flags"

    def _set_flags(self) -> Iterator[tuple[str, str]]:
        """Yields the name and value of each name-matching flag that the user has set."""
        for flag in ("driver", "pool", "node", "namespace"):
            if (name := getattr(self, flag)) is not None:
                yield flag, name


def selectors_of(class_name: str | None, snapshot: ClusterSnapshot) -> list[str]:
    """Returns the expressions of a class. Raises InvalidValue if it does not exist."""
    if class_name is None:
        return []
    device_class = snapshot.classes.get(class_name)
    if device_class is None:
        where = "does not exist" if snapshot.knows("DeviceClass") else "is not in the files"
        hint = nearest(class_name, snapshot.classes)
        raise InvalidValue(f"DeviceClass {class_name!r} {where}{hint}")
    return [item.expression for item in device_class.spec.selectors if item.expression is not None]


def _flag_values(device: ListedDevice, flag: str) -> list[str]:
    """Returns the values of a flag such as ``--node`` that would match the device."""
    if flag == "namespace":
        return [claim.partition("/")[0] for claim in device.claims]
    if flag == "node":
        name, _, _ = device.published.node_selection
    else:
        name = getattr(device.published.id, flag)
    return [name] if name else []


def _selects(expression: str, device: ListedDevice) -> bool:
    try:
        return device.published.is_selected_by(expression)
    except CelError:
        return False
