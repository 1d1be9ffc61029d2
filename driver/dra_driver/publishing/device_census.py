"""Counts the driver's devices for the alerts about devices that a node has lost."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from collections.abc import Set as AbstractSet

from dra_core.model.devices import DeviceId
from dra_core.model.slices import Pool
from dra_core.names import DeviceName, DriverName, NodeName
from dra_driver.process.metrics import Metrics
from dra_driver.publishing.rules import renamed_devices

#: Returns the prepared devices that may have moved into the network namespace of their pod.
PodInterfaces = Callable[[], AbstractSet[DeviceId]]


class DeviceCensus:
    """Keeps the metric ``dra_driver_devices`` up to date.

    It counts what ``pools()`` returns, and not what is published. So the total does not change when
    a device becomes unhealthy or invalid, or when a fallback publishes it as several copies.
    Invalid devices have their own state, because dropping one that was never valid is no loss.
    """

    def __init__(
        self,
        driver: DriverName,
        node: NodeName | None,
        metrics: Metrics,
        pod_interfaces: PodInterfaces,
    ) -> None:
        self._pod_interfaces = pod_interfaces
        self._present = metrics.devices.labels(driver, node or "", "present")
        self._withdrawn = metrics.devices.labels(driver, node or "", "withdrawn")
        self._invalid = metrics.devices.labels(driver, node or "", "invalid")
        self._vanished = metrics.devices.labels(driver, node or "", "vanished")

    def update(
        self,
        reported_pools: Sequence[Pool],
        removed_in_use: AbstractSet[DeviceId],
        *,
        valid_count: int,
        only_devices_in_use: bool,
    ) -> None:
        """Count the devices again.

        ``reported_pools`` are not validated, and ``valid_count`` of their devices are valid.
        ``removed_in_use`` are the devices that claims have, and that are missing or invalid.
        """
        missing = set(removed_in_use)
        for pool in reported_pools:
            candidates = [device for device in missing if device.pool == pool.name]
            reported = _reported_names(pool, {device.device for device in candidates})
            missing -= {device for device in candidates if device.device in reported}
        moved_into_pods = missing & self._pod_interfaces()
        reported_count = sum(len(pool.devices or ()) for pool in reported_pools)
        # An invalid pool keeps its last valid devices, which can be more than it now reports.
        self._invalid.set(max(0, reported_count - valid_count))
        count = valid_count + len(moved_into_pods)
        self._present.set(0 if only_devices_in_use else count)
        self._withdrawn.set(count if only_devices_in_use else 0)
        self._vanished.set(len(missing - moved_into_pods))

    def reset(self) -> None:
        """Count no devices, because another instance of the driver is the publisher."""
        self.update((), frozenset(), valid_count=0, only_devices_in_use=False)


def _reported_names(pool: Pool, names: set[DeviceName]) -> set[DeviceName]:
    """Returns those of ``names`` that stand for a device of the pool, whether valid or not."""
    if not names:
        return set()
    reported = names.intersection(device.name for device in pool.devices)
    # A fallback can fail on an invalid device, which the publisher reports.
    with contextlib.suppress(Exception):
        reported.update(renamed_devices.origins(pool, names - reported))
    return reported
