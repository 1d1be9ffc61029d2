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

    def __call__(self, found: ListedDevice) -> bool:
        return (
            all(name in _names(found, flag) for flag, name in self._given())
            and (not self.names or any(is_named(found.published, name) for name in self.names))
            and (not self.free or found.has_room)
            and (not self.states or any(state.value in self.states for state in found.states))
            and all(_selects(expression, found) for expression in self.selectors)
        )

    def unknown_names(self, found: Sequence[ListedDevice]) -> Iterator[str]:
        """Yields a message for each name that none of these devices has."""
        for name in self.names:
            if any(is_named(item.published, name) for item in found):
                continue
            parts = name.count("/") + 1
            hint = nearest(name, {"/".join(item.published.id[-parts:]) for item in found})
            if any(name in _names(item, "node") for item in found):
                hint = f"; for the devices of that node, use --node {name}"
            yield f"there is no device {name!r}{hint}"

    def why_none(self, found: Sequence[ListedDevice]) -> Iterator[str]:
        """Yields why none of these devices passes."""
        misses = []
        for flag, name in self._given():
            known = {item for device in found for item in _names(device, flag)}
            if name not in known:
                misses.append(f"no device matches --{flag} {name!r}{nearest(name, known)}")
        yield from misses
        if len(found) == 1 and not misses:
            yield "the only device does not match the flags"
        elif found and not misses:
            yield f"none of {len(found)} devices matches the flags"

    def _given(self) -> Iterator[tuple[str, str]]:
        """Yields the name and value of each name-matching flag that the user has set."""
        for flag in ("driver", "pool", "node", "namespace"):
            if (name := getattr(self, flag)) is not None:
                yield flag, name


def selectors_of(class_name: str | None, snapshot: ClusterSnapshot) -> list[str]:
    """Returns the expressions of a class. Raises InvalidValue if it does not exist."""
    if class_name is None:
        return []
    found = snapshot.classes.get(class_name)
    if found is None:
        where = "does not exist" if snapshot.knows("DeviceClass") else "is not in the files"
        hint = nearest(class_name, snapshot.classes)
        raise InvalidValue(f"DeviceClass {class_name!r} {where}{hint}")
    return [item.expression for item in found.spec.selectors if item.expression is not None]


def _names(found: ListedDevice, flag: str) -> list[str]:
    """Returns the values of a flag such as ``--node`` that would match the device."""
    if flag == "namespace":
        return [claim.partition("/")[0] for claim in found.claims]
    name = (
        found.published.node_selection[0] if flag == "node" else getattr(found.published.id, flag)
    )
    return [name] if name else []


def _selects(expression: str, found: ListedDevice) -> bool:
    try:
        return found.published.is_selected_by(expression)
    except CelError:
        return False
