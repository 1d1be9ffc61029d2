"""The driver's metrics, served at ``/metrics``."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from functools import partial
from typing import Final

from dra_driver.process.running_calls import RunningCalls
from dra_service.process.metrics import MetricSet

_OPERATIONS: Final = ("prepare", "unprepare", "recover", "unprepare orphan")
_RESULTS: Final = ("done", "failed")
_VERBS: Final = ("create", "update", "delete", "dry-run")


class Metrics(MetricSet):
    def __init__(self) -> None:
        super().__init__("dra_driver_")
        self.calls = RunningCalls()
        #: Whether another instance is the publisher.
        self.is_standby = False
        self.info = self.gauge(
            "info",
            "Always 1. Gives the names of the driver and its node, which is empty with --no-node.",
            "driver",
            "node",
        )
        self.oldest_call_seconds = self.gauge(
            "oldest_call_seconds",
            "Age of the oldest running call of the driver's pools, health, cluster_health, "
            "prepare or unprepare method, or 0 if none is running.",
            "method",
        )
        self.last_attempt_failed = self.gauge(
            "last_attempt_failed",
            "1 if the last attempt of an operation failed, otherwise 0. The operations are "
            "health, cluster_health and pools (the driver's methods), and publish (writing "
            "ResourceSlices, which also counts as failed until they have been listed). All are 0 "
            "on a standby.",
            "operation",
        )
        self.claim_operation_seconds = self.histogram(
            "claim_operation_seconds",
            "Time to prepare or unprepare a claim, by operation and result: done, failed, or "
            "invalid_parameters if the claim's own parameters are invalid.",
            "operation",
            "result",
        )
        self.claim_repeated_failures_total = self.counter(
            "claim_repeated_failures_total",
            "Failed operations whose previous attempt for the same claim also failed. Invalid "
            "parameters in the claim itself do not count.",
            "operation",
        )
        self.orphaned_claims = self.gauge(
            "orphaned_claims", "Prepared claims that are deleted or deallocated."
        )
        self.devices = self.gauge(
            "devices",
            "Devices by state: present, withdrawn, invalid or vanished. A device is present if "
            "pools() returns it, or if it has moved into a pod as a network interface. It counts "
            "as withdrawn instead while the driver cannot prepare claims. It has vanished if it "
            "is in use, but no longer returned. "
            "All are 0 unless this instance is the publisher.",
            "driver",
            "node",
            "state",
        )
        self.device_health = self.gauge(
            "device_health", "Devices by state of health, if the profile reports it.", "state"
        )
        self.device_faults_total = self.counter(
            "device_faults_total",
            "Times that a device has become Unhealthy. Faults that overlap in time count once.",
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
            "Devices of a pool that cannot be published, by what has rejected them: validation, "
            "server or retention.",
            "pool",
            "by",
        )
        self.pools_rejected = self.gauge(
            "publisher_pools_rejected", "Pools that are invalid as a whole, and are not updated."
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
        self.claim_operation_seconds.labels("prepare", "invalid_parameters")
        for operation in _OPERATIONS:
            self.claim_repeated_failures_total.labels(operation)
        for verb in _VERBS:
            self.writes_total.labels(verb)
        for result in _RESULTS:
            self.discoveries_total.labels(result)

    def export_call_ages(self, *methods: str) -> None:
        for method in methods:
            age = partial(self.calls.oldest_age, method)
            self.oldest_call_seconds.labels(method).set_function(age)

    def export_last_attempt(self, operation: str, has_failed: Callable[[], bool]) -> None:
        """Export whether an operation is failing.

        The failures of a standby do not count, because the publisher may have locked the hardware.
        """
        gauge = self.last_attempt_failed.labels(operation)
        gauge.set_function(lambda: has_failed() and not self.is_standby)

    def leave_out(self, *unused: object) -> None:
        """Do not export metrics of work that this instance never does: 0 would mislead."""
        self.declared = {
            name: (metric, labels)
            for name, (metric, labels) in self.declared.items()
            if metric not in unused
        }

    def forget_pool(self, pool: str) -> None:
        for metric, labels in self.declared.values():
            if "pool" in labels:
                metric.remove_by_labels({"pool": pool})
