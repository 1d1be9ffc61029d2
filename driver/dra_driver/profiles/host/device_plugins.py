"""Withholds a device while a device plugin offers it, or a pod still has it from a plugin.

The driver asks the kubelet for such pods at each discovery and before each claim, also for a side
effect. The kubelet remembers a removed plugin's resource until it next cleans up after ended pods.
Until then, before Kubernetes 1.38, it starts no container that requests this resource. The driver's
question triggers that cleanup.
"""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from dra_driver import api
from dra_driver.profiles.host.devices import HostDevice
from dra_driver.profiles.host.scans import Alarm
from dra_driver.profiles.host.sets import DOMAIN, DeviceSet, Sets

#: Domains of the extended resources of generic-device-plugin, now and before its version 0.2.0.
_DOMAINS: Final = (DOMAIN, "squat.ai")
#: Seconds until the next look, while only pods of a removed plugin are in the way; and while the
#: plugin is still listed.
_FOR_PODS, _FOR_PLUGIN = 3.0, 20.0
#: Seconds after the last scan from which one counts as periodic, and for which the Node is kept.
_PERIODIC, _NODE_AGE = 55.0, 170.0
_NAMES_MAX: Final = 5


class DevicePlugins:
    """Detects device plugins from the Node's capacity and the kubelet's PodResources API."""

    def __init__(self, context: api.Context) -> None:
        self._context = context
        self._users: Mapping[str, Sequence[str]] | None = None
        self._alarm = Alarm(context.pools_changed)
        #: When the capacity of the Node was read, and what it was.
        self._node: tuple[float, Mapping[str, str]] = -math.inf, {}
        self._scanned_at = -math.inf

    def _ask(self) -> str:
        """Ask the kubelet which pods use device plugins. After a failure, keep the last answer.

        Returns the error message if there is no earlier answer, and otherwise "".
        """
        try:
            self._users = self._context.device_plugin_users()
        except api.DraError as error:
            return str(error) if self._users is None else ""
        return ""

    def check(self, sets: Sets, found: Sequence[HostDevice]) -> tuple[set[str], dict[str, str]]:
        """Returns the names of the devices to withhold, and a message for each set concerned."""
        error, users = self._ask(), self._users or {}
        origins = {(d.origin.name, d.origin.exclusive): d.origin for d in found}.values()
        pairs = [(origin, resource) for origin in origins for resource in _resources(sets, origin)]
        pairs = [(origin, name) for origin, name in pairs if origin.exclusive or name in users]
        capacity = self._capacity(users, [name for _, name in pairs]) if pairs else {}
        withheld, problems, waits = set(), {}, []
        for origin, resource in pairs:
            offered = capacity.get(resource, "0") != "0"
            if offered and origin.exclusive:
                waits.append(_FOR_PLUGIN)
                text = (
                    f"a device plugin on this node still offers {resource}, or did within 5 "
                    "minutes; remove the device from the plugin's configuration, or the plugin "
                    "from the node"
                )
            elif resource in users and not offered:
                waits.append(_FOR_PODS)
                text = _held(resource, users[resource])
            elif resource in capacity and error:
                waits.append(_FOR_PODS)
                text = f"a pod may still have {resource} from a device plugin: {error}"
            else:
                if resource in capacity and self._users is None:
                    problems[f"resource {resource}"] = (
                        "a pod may still have it from a device plugin; mount the kubelet's folder "
                        "pod-resources into the driver, so that it can tell"
                    )
                continue
            if origin.exclusive:
                withheld.add(origin.name)
            problems[f"set {origin.name}"] = (
                f"withheld, because {text}" if origin.exclusive else text
            )
        self._alarm.set(min(waits, default=None))
        return {d.name for d in found if d.origin.exclusive and d.origin.name in withheld}, problems

    def _capacity(self, users: Collection[str], resources: Sequence[str]) -> Mapping[str, str]:
        """Returns the Node's capacity.

        While nothing hints at a plugin, most periodic scans use a cached value, to spare the API
        server.
        """
        now, (read_at, capacity) = time.monotonic(), self._node
        periodic, self._scanned_at = now >= self._scanned_at + _PERIODIC, now
        hinted = any(name in users or capacity.get(name, "0") != "0" for name in resources)
        if hinted or not periodic or now >= read_at + _NODE_AGE:
            self._node = now, self._context.node_capacity()
        return self._node[1]

    def refuse_if_held(self, sets: Sets, devices: Sequence[HostDevice]) -> None:
        """Raise PreparationFailed if a pod may have one of the exclusive devices from a plugin.

        This happens if the claim was allocated before the plugin was installed.
        """
        self._ask()
        users = self._users or {}
        for device in devices:
            for resource in _resources(sets, device.origin):
                if device.origin.exclusive and resource in users:
                    held = _held(resource, users[resource])
                    raise api.PreparationFailed(f"device {device.name!r} may be in use: {held}")


def _resources(sets: Sets, origin: DeviceSet) -> list[str]:
    """The extended resources under which a plugin would offer the devices of a set."""
    named = (f"{domain}/{origin.name}" for domain in (sets.domain, *_DOMAINS))
    every = (origin.resource_name, origin.cdi.partition("=")[0], *named)
    return list(dict.fromkeys(filter(None, every)))


def _held(resource: str, pods: Sequence[str]) -> str:
    names = ", ".join(pods[:_NAMES_MAX]) + (" and others" if len(pods) > _NAMES_MAX else "")
    return f"pod {names} still has {resource} from a device plugin; delete that pod"
