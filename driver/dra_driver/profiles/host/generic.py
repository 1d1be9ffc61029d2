"""Converts a generic-device-plugin configuration to device sets, so that users can reuse it.

Each entry in ``groups`` becomes one set.
"""

from __future__ import annotations

from typing import Any, Final

from dra_driver import api
from dra_driver.profiles.host.fields import device_set_fields, group_path

#: Keys of a USB device that device sets have, too; keys of a path that apply only to files.
_USB_KEYS: Final = ("vendor", "product", "serial")
_FOR_FILES: Final = ("type", "readOnly")


class Group(dict[str, Any]):
    """Arguments for ``DeviceSet``, made from a ``groups`` entry of generic-device-plugin."""


def sets(devices: object) -> list[tuple[str, object]]:
    """Convert the ``devices`` list of a generic-device-plugin configuration to device sets.

    Returns pairs of a name and the settings of the set. If an entry cannot be converted, its pair
    has a ValueError instead of the settings.
    """
    if not isinstance(devices, list):
        raise api.InvalidValue(f"devices: {devices!r} must be a list")
    found: list[tuple[str, object]] = []
    for number, device in enumerate(devices):
        given = device.get("name") if isinstance(device, dict) else None
        name = str(given or f"devices[{number}]")
        try:
            found += [(name, _group(group)) for group in device["groups"]]
        except (AttributeError, TypeError, KeyError):
            error = ValueError("'groups' must be a list, with 'paths' or 'usb' in each item")
            found.append((name, error))
        except ValueError as error:
            found.append((name, error))
    return found


def _group(group: dict[str, Any]) -> Group:
    value: dict[str, Any] = {"shares": group.get("count") or 1}
    if usb := group.get("usb"):
        # The plugin gives the container the raw USB node alone.
        return Group(device_set_fields(value | {"give": ["usb"], "usb": list(map(_usb, usb))}))
    if not (paths := group["paths"]):
        raise KeyError("paths")
    if any(path.get("type", "Device") != "Device" for path in paths):
        raise ValueError("type Mount is for files, not devices; use a hostPath volume instead")
    given = ({k: v for k, v in path.items() if v and k not in _FOR_FILES} for path in paths)
    return Group(device_set_fields(value), group=tuple(map(group_path, given)))


def _usb(item: dict[str, Any]) -> dict[str, str]:
    texts = {key: str(item[key]) for key in _USB_KEYS if item.get(key) not in (None, "")}
    for key in ("vendor", "product"):
        if key in texts:
            texts[key] = texts[key].lower().removeprefix("0x").zfill(4)
    return texts
