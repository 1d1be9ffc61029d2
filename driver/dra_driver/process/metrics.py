"""The driver's metrics."""

from __future__ import annotations

from typing import Final

from dra_service.process.metrics import Registry

_PREFIX: Final = "dra_driver_publisher_"
_HELP: Final = {
    "leading": "1 if this instance holds the Lease, otherwise 0; only with --no-node.",
    "writes_total": "Requests that write ResourceSlices, by verb.",
    "failures_total": "Failed attempts to publish pools; they are retried.",
    "discoveries_total": "Calls of the driver's pools(), by result.",
    "pool_devices": "Published devices of a pool.",
    "pool_generation": "Generation of a pool.",
    "devices_rejected": "Devices of a pool that cannot be published, by origin of the rejection.",
    "devices_withheld": "Devices of a pool that need a feature which the cluster lacks.",
    "features_unavailable": "Features that the pools use and the cluster lacks.",
}


def registry() -> Registry:
    return Registry(_PREFIX, _HELP)
