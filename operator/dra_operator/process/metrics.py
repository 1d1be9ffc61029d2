"""The operator's metrics, served at ``/metrics``."""

from __future__ import annotations

from typing import Final

from dra_service.process.metrics import Registry

_HELP: Final = {
    "evictions": "Pods with a planned or running eviction, by state.",
    "eviction_attempts_total": "Attempts to evict a pod, by result.",
    "evictions_cancelled_total": "Scheduled evictions that were cancelled.",
    "evictions_observed_total": "Evictions that were due in mode observe.",
    "pods_terminated_total": "Evicted pods that have terminated.",
    "pods_stuck": "Evicted pods that have not terminated in time.",
    "pods_without_driver": "Pending pods whose devices are in no published pool.",
    "pods_not_evicted_total": "Pods that use a tainted device and are not evicted.",
    "rules_held_total": "Rules that were held because they would evict too many pods.",
    "rule_condition_writes_total": "Conditions written to DeviceTaintRules.",
    "claims_deallocated_total": "Claims of evicted pods that were deallocated.",
    "claims_to_deallocate": "Claims of evicted pods that are still allocated.",
    "probes_total": "DeviceTaintRules created as a test in mode auto, by result.",
    "mode": "1 for the current mode, 0 for the others.",
    "attachments": "Devices that the operator attaches or detaches, by driver and state.",
    "attachments_finished_total": "Attachments that succeeded or failed, by driver and result.",
    "attach_seconds_total": "Seconds from the first attempt until attached, by driver.",
    "oldest_pending_seconds": "Age of the oldest allocation that waits for its device, by driver.",
    "detached_total": "Devices detached, by driver.",
    "claim_condition_writes_total": "Writes of conditions to claims, by state and result.",
    "attachment_lists_total": "Calls that list the attachments of a fabric, by driver and result.",
    "temporary_taints": "Devices with a temporary taint after a failed attachment.",
    "temporary_taints_total": "Attempts to taint a device after a failed attachment, by result.",
    "devices": "Published devices, by driver and state.",
    "devices_in_use": "Devices in use, by namespace and class of the claim.",
    "claims_pending": "Unallocated claims of pending pods, by namespace and class.",
    "leading": "Whether this instance holds the Lease.",
    "cached_objects": "Objects in the cache, by resource.",
    "watch_up": "Whether the watch of a resource works, by resource.",
    "watch_starts_total": "Starts of the watches.",
    "unwatched": "1 for a resource that the operator cannot watch, else 0, by resource.",
    "unexpected_errors_total": "Unexpected errors, by task.",
    "resyncs_total": "Comparisons of the cache with the API server, by result.",
    "missed_deletions_total": "Deleted objects that a resync removed from the cache, by resource.",
}


def registry() -> Registry:
    return Registry("dra_operator_", _HELP)
