"""Converts ``permittedHostDevices`` of a KubeVirt or HyperConverged object to device sets."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Any

from dra_cli.inputs.device_plugins.result import Result, hexadecimal, lowered


def convert(mappings: Sequence[dict[str, Any]], result: Result) -> None:
    found: dict[str, dict[str, Any]] = {}
    for kind, item in _entries(mappings):
        resource = str(item.get("resourcename"))
        if item.get("disabled"):
            result.note(resource, "it is disabled, so it has no set")
        elif item.get("externalresourceprovider"):
            result.leave_out(resource, "another device plugin provides it; convert that one")
        elif kind == "mediated":
            result.leave_out(resource, "sets cannot select mediated devices")
        else:
            selector = str(item.get("pcivendorselector") or item.get("pcideviceselector") or "")
            patterns = _pci(selector) if kind == "pci" else _usb(item.get("selectors"))
            if not patterns:
                result.leave_out(resource, "it needs the IDs of vendor and product")
                continue
            if len(patterns) > 1:
                why = "that its USB devices are one device; a virtual machine must request each"
                result.leave_out(resource, why)
            # The variable in which virt-launcher looks for the addresses of its devices.
            variable = f"{kind}_RESOURCE_{re.sub('[/.]', '_', resource)}".upper()
            values = found.setdefault(resource, {"env": {variable: "${address}"}})
            values.setdefault(kind, []).extend(patterns)
            values |= {"give": ["usb"]} if kind == "usb" else {}
    for resource, values in found.items():
        result.add(resource.rpartition("/")[2], values | {"resourceName": resource})
    if found:
        result.note("KubeVirt", "set externalResourceProvider: true for each of these resources")


def _entries(mappings: Sequence[dict[str, Any]]) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yields each permitted device's kind (pci, usb or mediated) and entry."""
    keys = {"pciHostDevices": "pci", "usb": "usb", "usbHostDevices": "usb"}
    for mapping in mappings:
        for key, kind in (keys | {"mediatedDevices": "mediated"}).items():
            items = mapping.get(key)
            for item in map(lowered, items if isinstance(items, list) else ()):
                if "resourcename" in item:
                    yield kind, item


def _pci(selector: str) -> list[dict[str, str]]:
    """Converts VENDOR:DEVICE to a pattern. KubeVirt offers only functions bound to vfio-pci."""
    vendor, _, device = map(hexadecimal, selector.partition(":"))
    return [{"vendor": vendor, "device": device, "driver": "vfio-pci"}] if vendor and device else []


def _usb(selectors: object) -> list[dict[str, str]]:
    """Converts USB selectors to patterns. Returns none if any of them lacks an ID."""
    items = map(lowered, selectors if isinstance(selectors, list) else ())
    found = [
        {key: hexadecimal(item.get(key, "")) for key in ("vendor", "product")} for item in items
    ]
    return found if all(all(item.values()) for item in found) else []
