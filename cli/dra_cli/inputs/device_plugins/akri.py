"""Converts the udev rules in akri's Configurations, or in its chart's values, to device sets.

A rule is carried over whole or not at all, because without a condition it would match more. Here,
*nodes* are device files, and a set's field ``give`` says which of a USB device's nodes a pod gets.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Any, Final

from dra_cli.inputs.device_plugins.result import Result, hexadecimal, lowered, parsed
from dra_driver.profiles.host.fields import SUBSYSTEMS

#: One term of a udev rule, such as ``ATTRS{idVendor}=="10c4"``: key, attribute, operator, value.
_CONDITION: Final = re.compile(r'\s*(\w+)(?:\{([^}]*)\})?\s*(==|!=|[-+:]?=)\s*"([^"]*)"\s*,?')
#: Maps udev's keys and attributes to the fields of a set's ``usb`` pattern.
_USB: Final = {
    **dict.fromkeys(("idVendor", "ID_VENDOR_ID", "ID_USB_VENDOR_ID"), "vendor"),
    **dict.fromkeys(("idProduct", "ID_MODEL_ID", "ID_USB_MODEL_ID"), "product"),
    **dict.fromkeys(("serial", "ID_SERIAL_SHORT"), "serial"),
    **dict.fromkeys(("product", "ID_MODEL"), "model"),
    **dict.fromkeys(("manufacturer", "ID_VENDOR"), "manufacturer"),
    **dict.fromkeys(("DRIVER", "DRIVERS", "ID_USB_DRIVER"), "driver"),
}
#: The nodes of each subsystem.
_NODES: Final = {
    "video4linux": ("/dev/video*",),
    "sound": ("/dev/snd/*",),
    "drm": ("/dev/dri/card*", "/dev/dri/renderD*"),
    "input": ("/dev/input/event*",),
    "hidraw": ("/dev/hidraw*",),
    "gpio": ("/dev/gpiochip*",),
    "i2c-dev": ("/dev/i2c-*",),
    "spidev": ("/dev/spidev*",),
    "apex": ("/dev/apex_*",),
    "vfio": ("/dev/vfio/[0-9]*",),
}
#: The subdirectory of /dev that holds a device, by a pattern for the start of its kernel name.
_FOLDERS: Final = {
    r"renderD|card": "dri/",
    r"pcmC|controlC|hwC|midiC|(timer|seq)$": "snd/",
    r"event|mouse|js": "input/",
    r"tun$": "net/",
    r"uverbs|umad|rdma_cm": "infiniband/",
}
#: The value of ``give`` for a rule's SUBSYSTEM.
_GIVE: Final = {subsystem: word for word, subsystem in SUBSYSTEMS.items()}
#: The value of ``give`` for a rule's KERNEL name, without its trailing wildcards.
_GIVE_OF_NAME: Final = {
    "ttyUSB": "tty",
    "ttyACM": "tty",
    "tty": "tty",
    "video": "video",
    "hidraw": "hidraw",
}


def convert(mappings: Sequence[dict[str, Any]], result: Result) -> None:
    """Adds a set to ``result`` for each of akri's configurations among a file's YAML mappings."""
    converted: list[object] = []
    for name, spec, details in _configurations(mappings):
        rules = details.get("udevrules")
        converted.append(rules)
        if isinstance(rules, list):
            _add_set(name, spec, details, result)
        else:
            result.leave_out(f"akri.sh/{name}", "only udev rules find devices of a node")
    # The file may also have rules that are not part of a configuration.
    for mapping in mappings:
        rules = mapping.get("udevRules")
        if isinstance(rules, list) and rules not in converted:
            result.note("akri.sh/akri-udev", "the rules have no name; this is that of akri's chart")
            _add_set("akri-udev", lowered(mapping), lowered(mapping), result)


def _configurations(
    mappings: Sequence[dict[str, Any]],
) -> Iterator[tuple[str, dict[str, Any], dict[str, Any]]]:
    """Yields the name, spec and discovery details of each configuration, with lower-case keys."""
    for mapping in mappings:
        if mapping.get("kind") == "Configuration" and "akri" in str(mapping.get("apiVersion")):
            spec = lowered(mapping.get("spec"))
            details = parsed(lowered(spec.get("discoveryhandler")).get("discoverydetails"))
            name = str(lowered(mapping.get("metadata")).get("name"))
            yield name, spec, lowered(details or lowered(spec.get("protocol")).get("udev"))
        elif values := lowered(mapping.get("configuration")):
            details = lowered(parsed(values.get("discoverydetails")))
            if details.get("udevrules"):
                yield str(values.get("name") or "akri-udev"), values, details


def _add_set(name: str, spec: dict[str, Any], details: dict[str, Any], result: Result) -> None:
    """Adds the set for one configuration, and notes what behaves differently."""
    resource = f"akri.sh/{name}"
    values: dict[str, Any] = {}
    for rule in details["udevrules"]:
        try:
            fields = _convert_rule(str(rule))
            if "usb" in fields and "usb" in values and fields.get("give") != values.get("give"):
                raise ValueError("it wants other nodes than an earlier rule; make a second set")  # noqa: TRY301
        except ValueError as error:
            result.leave_out(resource, f"rule {rule}: {error}")
            continue
        for key, items in fields.items():
            earlier = values.get(key, [])
            values[key] = earlier + [item for item in items if item not in earlier]
    if not values:
        return
    properties = spec.get("brokerproperties")
    env = {str(k): str(v) for k, v in properties.items()} if isinstance(properties, dict) else {}
    values |= {"env": {"UDEV_DEVNODE": "${path}", **env}, "shares": spec.get("capacity") or 1}
    result.add(name, values | {"resourceName": resource})
    result.note(
        resource,
        f"pods that request one instance ({resource}-HASH) must request this name, and read "
        "UDEV_DEVNODE without a suffix",
    )
    if "usb" in values and values.get("give") != ["usb"] and not details.get("grouprecursive"):
        result.note(resource, "the nodes of a USB device are one device, as with groupRecursive")
    # The converted set gives pods "rw". The permission "m" (mknod) is ignored.
    if set(str(details.get("permissions", "rw"))) - {"m"} != {"r", "w"}:
        result.leave_out(resource, f"permissions {details['permissions']}: pods can read and write")
    image = lowered(lowered(spec.get("brokerpod")).get("image")).get("repository")
    if image or spec.get("brokerspec") or spec.get("brokerpodspec"):
        result.leave_out(resource, "brokers and their Services; run the broker as a Deployment")


def _conditions(rule: str) -> dict[str, str]:
    """Returns the values that a udev rule matches, by attribute or else by key.

    Assignments are ignored, because they select nothing.
    """
    if _CONDITION.sub("", rule).strip():
        raise ValueError('it is not a list of KEY=="value"')
    conditions = {}
    for key, attribute, operator, value in _CONDITION.findall(rule):
        if operator == "!=":
            raise ValueError(f"sets cannot exclude by {attribute or key}")
        if operator == "==" and key != "ACTION":
            conditions[attribute or key] = value
    return conditions


def _convert_rule(rule: str) -> dict[str, list[Any]]:
    """Returns the fields of a set that selects what a udev rule does. Raises ValueError."""
    conditions = _conditions(rule)
    subsystem = conditions.pop("SUBSYSTEM", "")
    kernel = conditions.pop("KERNEL", "")
    bus = conditions.pop("SUBSYSTEMS", "") or conditions.pop("ID_BUS", "")
    if conditions.get("DEVTYPE") == "usb_device":
        subsystem = "usb"
        del conditions["DEVTYPE"]
    # Select by PCI IDs, or else by USB attributes, or else by the paths of nodes.
    if conditions.get("vendor", "").startswith("0x") and not kernel and subsystem in ("", "pci"):
        keys = {"vendor": "vendor", "device": "device", "DRIVER": "driver", "DRIVERS": "driver"}
        return {"pci": _patterns(conditions, keys)}
    if conditions.keys() & _USB.keys() and bus in ("", "usb", "usb-serial"):
        if re.search(r"\bATTR\{id", rule) and not subsystem:
            subsystem = "usb"  # only the USB device itself has these attributes
        return {"usb": _patterns(conditions, _USB), **_give(subsystem, kernel)}
    path = conditions.pop("DEVNAME", "")
    if path and not (conditions or kernel or bus):
        return {"nodes": path.split("|")}
    if conditions or bus:
        raise ValueError(f"sets cannot select by {', '.join(conditions) or 'SUBSYSTEMS'}")
    if kernel:
        return {"nodes": [_device_path(name) for name in kernel.split("|")]}
    if subsystem not in _NODES:
        raise ValueError("it does not say which nodes are meant; add KERNEL, or USB IDs")
    return {"nodes": list(_NODES[subsystem])}


def _device_path(name: str) -> str:
    folder = next((folder for start, folder in _FOLDERS.items() if re.match(start, name)), "")
    return f"/dev/{folder}{name}"


def _patterns(conditions: dict[str, str], keys: dict[str, str]) -> list[dict[str, str]]:
    """Returns a USB or PCI pattern for each combination of the conditions' alternatives.

    ``keys`` maps udev's names to those of a set.
    """
    if unsupported := [key for key in conditions if key not in keys]:
        raise ValueError(
            f"sets cannot select by {', '.join(unsupported)}; remove it if the rest is enough"
        )
    patterns: list[dict[str, str]] = [{}]
    for key, value in conditions.items():
        choices = value.split("|")
        if keys[key] in ("vendor", "product", "device"):
            choices = list(map(hexadecimal, choices))
        elif key in ("ID_MODEL", "ID_VENDOR"):  # udev writes "_" for a space
            choices = [choice.replace("_", "?") for choice in choices]
        patterns = [pattern | {keys[key]: choice} for pattern in patterns for choice in choices]
    return patterns


def _give(subsystem: str, kernel: str) -> dict[str, list[Any]]:
    """Returns the set's field ``give`` for a rule's SUBSYSTEM and KERNEL."""
    if kernel:
        stems = [re.sub(r"(\[0-9\]|[*?])+$", "", name) for name in kernel.split("|")]
        if not all(stem in _GIVE_OF_NAME for stem in stems):
            raise ValueError("sets cannot select by both USB IDs and a kernel name; remove one")
        return {"give": list(dict.fromkeys(_GIVE_OF_NAME[stem] for stem in stems))}
    if subsystem and subsystem not in _GIVE:
        raise ValueError(f"sets cannot select the {subsystem} nodes of a USB device")
    return {"give": [_GIVE[subsystem]]} if subsystem else {}
