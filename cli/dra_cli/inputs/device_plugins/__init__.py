"""Converts the configurations of device plugins to device sets, for ``dra host convert``.

A configuration can be embedded in manifests, Helm values or the text of a ConfigMap. So each
plugin's converter gets every YAML mapping of the file, and picks those that have its keys.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from dra_cli.inputs.device_plugins import akri, generic_plugin, kubevirt, node_limits, smarter
from dra_cli.inputs.device_plugins.result import Result
from dra_core.errors import InvalidValue
from dra_driver.profiles.host import yaml_text

#: A string that contains one of these words is parsed as embedded YAML.
_KEYS: Final = ("groups", "devicematch", "udevRules", "HostDevices", "--device")
#: A YAML error in embedded text is reported only if the text has such a line. Other text may be a
#: script that merely mentions one of ``_KEYS``.
_CONFIG_LINE: Final = re.compile(r"^[\s-]*(devices?|groups|devicematch|udevRules):", re.MULTILINE)
_WORKLOADS: Final = ("Pod", "Deployment", "StatefulSet", "Job", "CronJob", "VirtualMachine")
_DEPTH_MAX: Final = 40


def convert(text: str, dev: Path | None = None) -> Result:
    """Converts every device plugin configuration in the text to device sets.

    Raises InvalidValue if the text is not YAML, or has no configuration.
    """
    result = Result()
    mappings = list(_mappings(yaml_text.load_all(text), result, set(), 0))
    generic_plugin.convert(mappings, result)
    smarter.convert(mappings, result, text, dev)
    akri.convert(mappings, result)
    kubevirt.convert(mappings, result)
    if not (result.sets or result.devices or result.left_out):
        raise InvalidValue(
            "the file has no devices of generic-device-plugin, smarter-device-manager, akri or "
            "KubeVirt; if a DaemonSet reads them from a ConfigMap, put both into the file. For "
            "other plugins, such as Intel's GPU plugin, see docs/use/host-recipes.md"
        )
    node_limits.report(_without_device_users(mappings), result)
    return result


def _without_device_users(mappings: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Leaves out the parts of workloads that only use the devices."""
    foreign: set[int] = set()
    for mapping in mappings:
        if mapping.get("kind") in _WORKLOADS:
            parts = list(_mappings(mapping, Result(), set(), 0))
            if not any(map(_is_of_plugin, parts)):
                foreign.update(map(id, parts))
    return [mapping for mapping in mappings if id(mapping) not in foreign]


def _is_of_plugin(mapping: dict[str, Any]) -> bool:
    """Returns whether a mapping has a device plugin's image, or the kubelet's folder for them."""
    texts = (mapping.get("image"), mapping.get("path"))
    return any(isinstance(text, str) and "device-plugin" in text for text in texts)


def _mappings(
    value: object, result: Result, seen: set[int], depth: int
) -> Iterator[dict[str, Any]]:
    """Yields all mappings in a value, including those in strings with embedded YAML.

    ``seen`` has the ids of the visited lists and mappings, which YAML aliases can repeat.
    """
    if depth > _DEPTH_MAX:
        return
    if isinstance(value, str) and any(key in value for key in _KEYS):
        try:
            documents = [d for d in yaml_text.load_all(value) if not isinstance(d, str)]
        except InvalidValue as error:
            if _CONFIG_LINE.search(value):
                result.leave_out(f"the text {value.strip().splitlines()[0]!r}", str(error))
        else:
            yield from _mappings(documents, result, set(), depth + 1)
    elif isinstance(value, dict | list) and id(value) not in seen:
        seen.add(id(value))
        if isinstance(value, dict):
            yield value
        for item in value.values() if isinstance(value, dict) else value:
            yield from _mappings(item, result, seen, depth + 1)
