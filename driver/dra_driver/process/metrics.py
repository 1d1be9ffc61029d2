"""The driver's metrics, served at ``/metrics``."""

from __future__ import annotations

import itertools
from typing import Final

from dra_service.process.metrics import MetricSet

_OPERATIONS: Final = ("prepare", "unprepare", "recover", "unprepare orphan")
_RESULTS: Final = ("done", "failed")
_VERBS: Final = ("create", "update", "delete", "dry-run")


class Metrics(MetricSet):
    def __init__(self) -> None:
        super().__init__("dra_driver_")
        self.claim_operation_seconds = self.histogram(
            "claim_operation_seconds",
            "Time to prepare or unprepare a claim, by operation and result.",
            "operation",
            "result",
        )
        self.orphaned_claims = self.gauge(
            "orphaned_claims", "Prepared claims that are deleted or deallocated."
        )
        self.device_health = self.gauge(
            "device_health", "Devices by state of health, if the profile reports it.", "state"
        )
        self.leading = self.gauge(
            "publisher_leading",
            "1 if this instance holds the Lease, otherwise 0; only with --no-node.",
        )
        self.writes_total = self.counter(
            "publisher_writes_total", "Requests that write ResourceSlices, by verb.", "verb"
        )
        self.failures_total = self.counter(
            "publisher_failures_total", "Failed attempts to publish pools; they are retried."
        )
        self.discoveries_total = self.counter(
            "publisher_discoveries_total", "Calls of the driver's pools(), by result.", "result"
        )
        self.pool_devices = self.gauge(
            "publisher_pool_devices", "Published devices of a pool.", "pool"
        )
        self.pool_generation = self.gauge(
            "publisher_pool_generation", "Generation of a pool.", "pool"
        )
        self.devices_rejected = self.gauge(
            "publisher_devices_rejected",
            "Devices of a pool that cannot be published, by origin of the rejection.",
            "pool",
            "by",
        )
        self.devices_withheld = self.gauge(
            "publisher_devices_withheld",
            "Devices of a pool that need a feature which the cluster lacks.",
            "pool",
        )
        self.features_unavailable = self.gauge(
            "publisher_features_unavailable", "Features that the pools use and the cluster lacks."
        )
        for labels in itertools.product(_OPERATIONS, _RESULTS):
            self.claim_operation_seconds.labels(*labels)
        for verb in _VERBS:
            self.writes_total.labels(verb)
        for result in _RESULTS:
            self.discoveries_total.labels(result)

    def leave_out(self, *unused: object) -> None:
        """Do not export metrics of work that this instance never does: 0 would mislead."""
        self.declared = {
            name: item for name, item in self.declared.items() if item[0] not in unused
        }

    def forget_pool(self, pool: str) -> None:
        for metric, labels in self.declared.values():
            if "pool" in labels:
                metric.remove_by_labels({"pool": pool})
