"""Parses the fields of a device set. Invalid values raise ValueError with a message for users."""

from __future__ import annotations

import fnmatch
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from dra_driver.profiles.host.cdi_specs import OF_PLUGINS

#: Values of ``give``, with the subsystem of the device nodes in sysfs.
SUBSYSTEMS: Final = {"tty": "tty", "usb": "usb", "video": "video4linux", "sound": "sound"}
#: Seconds from unplugging to eviction, unless a set says otherwise.
UNTIL_EVICTION: Final = 30.0
_SHARES_MAX: Final = 10_000
_DURATION: Final = re.compile(r"(\d{1,6})(s|m|h)")
_CDI_NAME: Final = re.compile(r"[A-Za-z][\w.-]*/[A-Za-z][\w.-]*=[\w.:*?-]+", re.ASCII)
_USB_ID: Final = re.compile(r"[0-9a-f?]{4}|(?=.*\*)[0-9a-f?*]{1,4}", re.IGNORECASE)
_SECONDS: Final = {"s": 1, "m": 60, "h": 3600}


@dataclass(frozen=True, slots=True)
class UsbPattern:
    """Selects USB devices. Values can have wildcards. ``port`` is a sysfs name like ``1-1.2``."""

    vendor: str = "*"
    product: str = "*"
    serial: str = "*"
    port: str = "*"

    def matches(self, vendor: str, product: str, serial: str, port: str) -> bool:
        pairs = ((vendor, self.vendor), (product, self.product), (serial, self.serial))
        return all(fnmatch.fnmatchcase(a.lower(), b.lower()) for a, b in pairs) and (
            fnmatch.fnmatchcase(port, self.port)
        )


@dataclass(frozen=True, slots=True)
class GroupPath:
    """A path pattern from ``groups`` in a generic-device-plugin configuration.

    Each matching file can be part of up to ``limit`` devices. The file appears in the container at
    ``mount_path``, or inside ``mount_path`` if that ends in a slash.
    """

    path: str
    mount_path: str = ""
    permissions: str = "rw"
    optional: bool = False
    limit: int = 1


def group_path(value: object) -> GroupPath:
    return GroupPath(**_mapping(value, _GROUP_KEYS))


def device_set_fields(value: object) -> dict[str, Any]:
    """Convert a device set from the YAML file to keyword arguments for ``DeviceSet``."""
    return _mapping(value, _KEYS)


def _mapping(value: object, keys: Mapping[str, tuple[str, Callable[[Any], Any]]]) -> dict[str, Any]:
    """Parse a YAML mapping. ``keys`` maps each allowed key to a field name and a parser."""
    if not isinstance(value, dict):
        raise ValueError(f"{value!r} must be a mapping with the keys {', '.join(keys)}")  # noqa: TRY004
    found = {}
    for key, item in value.items():
        if key not in keys:
            raise ValueError(f"key {key!r} is not known; use one of {', '.join(keys)}")
        name, read_item = keys[key]
        try:
            found[name] = read_item(item)
        except ValueError as error:
            raise ValueError(f"{key}: {error}") from error
    return found


def _list(read_item: Callable[[Any], Any]) -> Callable[[Any], tuple[Any, ...]]:
    def read_list(value: object) -> tuple[Any, ...]:
        if not isinstance(value, list):
            raise ValueError(f"{value!r} must be a list; write [{value}]")  # noqa: TRY004
        return tuple(read_item(item) for item in value)

    return read_list


def _path(value: object) -> str:
    if not isinstance(value, str) or not value.startswith("/dev/") or ".." in value.split("/"):
        raise ValueError(f"{value!r} must be a path below /dev/, such as /dev/ttyUSB*")
    return value


def _cdi(value: object) -> str:
    if not isinstance(value, str) or not _CDI_NAME.fullmatch(value):
        raise ValueError(
            f"{value!r} must be a CDI device name or pattern, such as nvidia.com/gpu=*"
        )
    if value.startswith(OF_PLUGINS):
        raise ValueError(
            f"{value!r} belongs to another DRA driver, which allocates it; use only devices "
            "whose CDI name does not start with 'k8s.'"
        )
    return value


def _give(value: object) -> str:
    if str(value) not in SUBSYSTEMS:
        raise ValueError(f"{value!r} is not known; use {', '.join(SUBSYSTEMS)}")
    return SUBSYSTEMS[str(value)]


def _usb_id(value: object) -> str:
    if not isinstance(value, str) or not _USB_ID.fullmatch(value):
        raise ValueError(f'{value!r} must be four hexadecimal digits in quotes, such as "10c4"')
    return value


def _text(value: object) -> str:
    if not isinstance(value, str) or not value:
        raise ValueError(f'{value!r} must be text; write it in quotes: "{value}"')
    return value


def _environment(value: object) -> dict[str, str]:
    if not isinstance(value, dict):
        raise ValueError(f"{value!r} must be a mapping, such as {{PORT: /dev/zigbee}}")  # noqa: TRY004
    for name in value:
        if not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", str(name)):
            raise ValueError(f"{name!r} is not a valid variable name; use letters, digits and _")
    return {str(name): _text(item) for name, item in value.items()}


def _shares(value: object) -> int | None:
    if value == "unlimited":
        return None
    if type(value) is not int or not 1 <= value <= _SHARES_MAX:
        raise ValueError(f"{value!r} must be a number from 1 to {_SHARES_MAX}, or unlimited")
    return value


def _permissions(value: object) -> str:
    if not re.fullmatch("[rwm]+", str(value)):
        raise ValueError(f"{value!r} must be one or more of the letters r, w and m")
    return str(value)


def _unplugged(value: object) -> float:
    seconds: float = _mapping(value, {"evictAfter": ("seconds", _duration)}).get(
        "seconds", UNTIL_EVICTION
    )
    return seconds


def _duration(value: object) -> float:
    match = _DURATION.fullmatch(str(value))
    if not match:
        raise ValueError(f"{value!r} must be a duration, such as 30s, 5m or 1h")
    return float(match[1]) * _SECONDS[match[2]]


_USB_KEYS: Final = {
    "vendor": ("vendor", _usb_id),
    "product": ("product", _usb_id),
    "serial": ("serial", _text),
    "port": ("port", _text),
}
_GROUP_KEYS: Final[Mapping[str, tuple[str, Callable[[Any], Any]]]] = {
    "path": ("path", _path),
    "mountPath": ("mount_path", _path),
    "permissions": ("permissions", _permissions),
    "optional": ("optional", bool),
    "limit": ("limit", lambda value: _shares(value) or _SHARES_MAX),
}
_KEYS: Final = {
    "nodes": ("nodes", _list(_path)),
    "optional": ("optional", _list(_path)),
    "usb": ("usb", _list(lambda value: UsbPattern(**_mapping(value, _USB_KEYS)))),
    "cdi": ("cdi", _cdi),
    "give": ("give", _list(_give)),
    "alias": ("alias", _path),
    "env": ("env", _environment),
    "shares": ("shares", _shares),
    "unplugged": ("evict_after", _unplugged),
}
