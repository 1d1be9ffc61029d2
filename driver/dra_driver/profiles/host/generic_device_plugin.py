"""Converts a generic-device-plugin configuration to device sets, so that users can reuse it.

Each entry in ``groups`` becomes one set.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from glob import escape
from typing import Any, Final

from dra_driver import api
from dra_driver.profiles.host import fields, yaml_text

#: The keys that the plugin knows, at each level.
DEVICE_KEYS: Final = ("name", "groups")
GROUP_KEYS: Final = ("paths", "usb", "count")
PATH_KEYS: Final = ("path", "mountPath", "permissions", "optional", "limit", "type", "readOnly")
USB_KEYS: Final = ("vendor", "product", "serial")
_FILE_MOUNT_KEYS: Final = ("type", "readOnly")
_GROUPS_ERROR: Final = "'groups' must be a list, with 'paths' or 'usb' in each item"


class Group(dict[str, Any]):
    """Arguments for ``DeviceSet``, made from a ``groups`` entry of generic-device-plugin."""


def sets(devices: object) -> list[tuple[str, object]]:
    """Convert the ``devices`` list of a generic-device-plugin configuration to device sets.

    Returns pairs of a name and the settings of the set. If an entry cannot be converted, its pair
    has a ValueError instead of the settings.
    """
    if not isinstance(devices, list):
        raise api.InvalidValue(f"devices: {devices!r} must be a list")
    converted: list[tuple[str, object]] = []
    for number, item in enumerate(devices):
        try:
            device = yaml_text.load(item) if isinstance(item, str) else item  # a value of --device
        except api.InvalidValue as error:
            # Reject the whole file: the entry may be meant to replace a built-in set.
            raise api.InvalidValue(f"devices[{number}]: {error}") from error
        configured_name = device.get("name") if isinstance(device, dict) else None
        name = str(configured_name or f"devices[{number}]").strip()
        try:
            groups = _items(_check_keys(device, DEVICE_KEYS).get("groups"))
            if not configured_name:
                raise ValueError("key 'name' is missing; add one such as name: serial")  # noqa: TRY301
            converted += [(name, _group(group)) for group in groups]
        except ValueError as error:
            converted.append((name, error))
    return converted


def _check_keys(value: object, keys: Sequence[str], where: str = "") -> dict[str, Any]:
    """Returns ``value`` if it is a mapping with no unknown keys. Raises ValueError otherwise.

    The plugin ignores unknown keys. Here, a typing mistake must not widen what is offered.
    """
    if not isinstance(value, dict):
        raise ValueError(f"{where}{value!r} must be a mapping with the keys {', '.join(keys)}")  # noqa: TRY004
    for key in value:
        if key not in keys:
            raise ValueError(f"{where}key {key!r} is not known; use one of {', '.join(keys)}")
    return value


def _items(value: object) -> list[dict[str, Any]]:
    if not (value and isinstance(value, list) and all(isinstance(item, dict) for item in value)):
        raise ValueError(_GROUPS_ERROR)
    return value


def _group(group: dict[str, Any]) -> Group:
    _check_keys(group, GROUP_KEYS, "groups: ")
    try:
        shares = fields.shares(group.get("count") or 1)
    except ValueError as error:
        raise ValueError(f"count: {error}") from error
    if group.get("usb") and group.get("paths"):
        raise ValueError("a group has both 'paths' and 'usb'; make two groups of it")
    if group.get("usb"):
        # The plugin gives the container the raw USB node alone.
        value = {"give": ["usb"], "usb": [usb(item) for item in _items(group["usb"])]}
        return Group(fields.device_set_fields(value), shares=shares)
    return Group(shares=shares, group=tuple(map(_path, _items(group.get("paths")))))


def _path(item: dict[str, Any]) -> fields.GroupPath:
    kind = _check_keys(item, PATH_KEYS, "paths: ").get("type") or "Device"
    if kind == "Mount":
        raise ValueError("type Mount is for files, not devices; use a hostPath volume instead")
    if kind != "Device":
        raise ValueError(f"paths: type: {kind!r} is not known; use Device")
    settings = {
        key: value.strip() if isinstance(value, str) else value
        for key, value in item.items()
        if value and key not in _FILE_MOUNT_KEYS
    }
    if isinstance(settings.get("path"), str):
        settings["path"] = pattern(settings["path"])
    return fields.group_path(settings)


def pattern(path: str) -> str:
    """Converts a glob pattern from Go's syntax to Python's."""
    return re.sub(r"\\(.)", lambda match: escape(match[1]), path.strip().replace("[^", "[!"))


def usb(item: dict[str, Any]) -> dict[str, str]:
    """Converts an item of the plugin's ``usb`` list to a set's pattern, without wildcards."""
    _check_keys(item, USB_KEYS, "usb: ")
    texts = {key: escape(str(value)) for key, value in item.items() if value not in (None, "")}
    for key in ("vendor", "product"):
        if key not in texts:
            raise ValueError(
                f"usb: key {key!r} is missing; each item needs both IDs, such as "
                '{vendor: "10c4", product: "ea60"}'
            )
        texts[key] = texts[key].lower().removeprefix("0x").zfill(4)
    return texts
