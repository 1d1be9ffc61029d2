"""Runs the cluster checks of ``dra doctor``."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final

from dra_cli.doctor import (
    attachments,
    autoscaler,
    claims,
    components,
    denied_pods,
    missing_cards,
    missing_classes,
    missing_devices,
    missing_features,
    operator_lease,
    orphaned_rules,
    published,
    reboots,
    registration,
    repair_leftovers,
    repairs,
    rollouts,
    stopped_drivers,
    unpublished_devices,
    unready_drivers,
    unused_device_faults,
    vanished_cards,
)
from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import ApiFacts, View
from dra_core.schema.servers import GATES
from dra_core.validation.gates import gated_fields

#: The clock skew that is tolerated, in seconds. A kubelet's slow request also looks like skew.
_CLOCK_TOLERANCE: Final = 30


@dataclass(frozen=True, slots=True)
class Check:
    """A cluster check, and the input that it needs."""

    find: Callable[[View], Iterator[Finding]]
    #: What is checked, for the message that the check was skipped.
    about: str
    #: The kinds that the check needs besides devices and claims. It is skipped if one is missing.
    needs: tuple[str, ...] = ()
    #: The oldest format version of ``dra snapshot`` that contains everything this check reads.
    since: int = 1


CHECKS: Final = (
    Check(published.pools, "pools"),
    Check(published.hardware, "devices that two drivers publish"),
    Check(missing_cards.fewer_than_equals, "nodes with fewer cards than their equals", ("Node",)),
    Check(published.nodes, "slices of nodes that are missing or not ready", ("Node",)),
    Check(published.device_plugins, "devices also advertised by a device plugin", ("Node",)),
    Check(published.old_kubelets, "the versions of kubelets", ("Node",)),
    Check(published.classes, "DeviceClasses"),
    Check(published.taint_rules, "DeviceTaintRules"),
    Check(unused_device_faults.unhealthy, "unused devices that are unhealthy"),
    Check(unused_device_faults.not_unprepared, "unused devices whose unprepare fails"),
    Check(unused_device_faults.tainted_by_vendor, "unused devices with a vendor's taint"),
    Check(stopped_drivers.failing_pods, "drivers that do not run", ("Pod",), since=2),
    Check(stopped_drivers.missing_pods, "nodes without a driver's pod", ("Pod", "Node"), since=2),
    Check(unready_drivers.still_offering, "drivers that are not ready", ("Pod", "Node"), since=2),
    Check(stopped_drivers.awaited, "drivers for which pods wait", ("Pod",)),
    Check(missing_classes.awaited, "classes for which pods wait", ("Pod", "DeviceClass")),
    Check(missing_devices.awaited, "nodes without the devices of their peers", ("Pod", "Node")),
    Check(components.empty_drivers, "drivers without devices"),
    Check(registration.unregistered_drivers, "drivers that no kubelet has registered"),
    Check(components.silent_drivers, "drivers that run and publish nothing", ("Pod",), since=2),
    Check(missing_features.of_drivers, "drivers whose fields are dropped", since=2),
    Check(components.operator, "maintenances without an operator", since=2),
    Check(operator_lease.missing, "an operator without a leader"),
    Check(autoscaler.beside_host_profile, "the host profile beside Cluster Autoscaler"),
    Check(orphaned_rules.find, "rules without their maintenance", since=2),
    Check(components.policies, "repair policies that are not ready", since=2),
    Check(repairs.stopped, "repairs that wait for a person", since=2),
    Check(vanished_cards.find, "failed cards that are not published", since=2),
    Check(repairs.pauses, "nodes that a repair has paused", since=2),
    Check(repair_leftovers.guards, "guards that no operator will delete", ("Pod",), since=2),
    Check(reboots.needed, "nodes that need a reboot"),
    Check(claims.overdue, "pods that should have ended", ("Pod",)),
    Check(claims.unused, "claims that no pod uses", ("Pod",)),
    Check(unpublished_devices.gone, "devices in use that are not published", ("ResourceSlice",)),
    Check(claims.twice, "devices in two claims"),
    Check(claims.overcommitted, "capacity that is allocated beyond what a device has"),
    Check(claims.removed, "removed devices in use"),
    Check(claims.no_longer_offered, "devices in use that their driver no longer offers"),
    Check(claims.tainted, "tainted devices in use"),
    Check(claims.unhealthy, "unhealthy devices", ("Pod",)),
    # The next check runs without Events, but then misses templates. This one's notice says so.
    Check(
        claims.preparation,
        "pods whose devices cannot be prepared, or whose templates are denied",
        ("Pod", "Event"),
    ),
    Check(denied_pods.by_policy, "pods whose claims are denied", ("Pod",)),
    Check(claims.unresolved_cdi_devices, "containers whose CDI devices are not found", ("Pod",)),
    Check(attachments.stuck, "pods whose devices are not attached", ("Pod",)),
    Check(attachments.not_detached, "devices that are not detached"),
    Check(claims.recovery, "claims that cannot be prepared again"),
    Check(claims.former_plugins, "pods that a removed device plugin blocks", ("Pod",)),
    Check(rollouts.hanging, "updates that hang", ("Pod",)),
)


def examine(view: View) -> Iterator[Finding]:
    """Runs each check whose objects are available, and yields the findings."""
    for check in CHECKS:
        if not _unread_kinds(check, view):
            yield from check.find(view)


def left_out(view: View) -> Iterator[str]:
    """Yields a message for each check that is skipped because its objects could not be loaded."""
    why = "not allowed to list" if view.cluster.whole else "the files do not contain"
    for check in CHECKS:
        if missing := [f"{kind}s" for kind in _unread_kinds(check, view)]:
            yield f"{why} {' and '.join(missing)}, so not checked: {check.about}"
    header = view.cluster.header
    if not header:
        return
    newer = [check.about for check in CHECKS if check.since > header.get("format", 1)]
    if newer:
        yield f"the snapshot is from an earlier version of dra, so not checked: {'; '.join(newer)}"


def _unread_kinds(check: Check, view: View) -> list[str]:
    """Returns what the check lacks. A few objects of a forbidden kind are not enough."""
    cluster = view.cluster
    return [kind for kind in check.needs if kind in cluster.unlisted or not cluster.knows(kind)]


def examine_api(server: ApiFacts) -> Iterator[Finding]:
    """Reports a missing v1 API, disabled feature gates that default to on, and clock skew."""
    if "v1" not in server.versions:
        served = ", ".join(server.versions) or "no version"
        text = f"serves {served} of resource.k8s.io, not v1"
        yield Finding(Code.API_VERSION, "API server", text)
    defaults = GATES.get(min(server.minor, max(GATES)), {})
    for gate, is_enabled in (server.gates or {}).items():
        if (
            not is_enabled
            and defaults.get(gate)
            and gate in (*gated_fields(), "DRADeviceTaintRules")
        ):
            fields = ", ".join(dropped_fields(server).get(gate, ())) or "none"
            text = f"feature gate {gate} is off, though its default is on; dropped fields: {fields}"
            yield Finding(Code.GATE_OFF, "API server", text)
    for node, skew in server.clocks.items():
        if abs(skew) > _CLOCK_TOLERANCE:
            text = (
                f"its clock is {abs(skew):.0f} s {'ahead of' if skew > 0 else 'behind'} the API "
                "server, so taints that its drivers add may evict pods at the wrong time"
            )
            yield Finding(Code.NODE_CLOCK, f"Node {node}", text)


def dropped_fields(server: ApiFacts) -> dict[str, tuple[str, ...]]:
    """Returns, for each disabled feature gate, the fields that the API server does not store."""
    off = {gate for gate, on in (server.gates or {}).items() if not on}
    return {gate: fields for gate, fields in gated_fields().items() if gate in off}
