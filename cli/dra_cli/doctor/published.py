"""The checks of ``dra doctor`` for pools, their nodes, DeviceClasses and DeviceTaintRules."""

from __future__ import annotations

import contextlib
from collections import Counter, defaultdict
from collections.abc import Iterator

from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import View, writes
from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.allocation.explaining import host_sets
from dra_core.allocation.placement import node_problems
from dra_core.allocation.placement.nodes import allocatable_of, requests
from dra_core.cel import CelError, compile_selector
from dra_core.cluster.snapshot import namespace_of
from dra_core.control.maintenance import RULE_PREFIX, TAINT_KEY
from dra_core.errors import counted, listed
from dra_core.model.requests import DeviceClass
from dra_core.model.taints import PROBE_RULE_PREFIX, Effect
from dra_core.names import original_name
from dra_core.pools.hardware import identities
from dra_core.quantity import stored_quantity
from dra_core.wire import JSON
from dra_core.wire.pods import extended_claim_status


def pools(view: View) -> Iterator[Finding]:
    """Reports pools that are invalid, incomplete, or written by several nodes."""
    for pool in view.cluster.devices.pools():
        driver, name = pool.id
        subject = f"pool {name} of driver {driver}"
        slices = view.cluster.devices.slices(pool.id)
        nodes = sorted({item.spec.node_name for item in slices if item.spec.node_name})
        # The model has no field for managedFields, so they are in metadata.unknown.
        write_times = [
            time
            for item in slices
            for time in (item.metadata.creation_timestamp, *writes(item.metadata.unknown))
        ]
        if len(nodes) > 1:
            text = (
                f"is written by several nodes, which replace each other's slices: {listed(nodes)}"
            )
            yield Finding(Code.POOL_OF_SEVERAL_NODES, subject, text)
        elif pool.invalid:
            yield Finding(Code.POOL_INVALID, subject, listed(pool.problems, 1))
        elif pool.problems and view.lasts(write_times):
            yield Finding(Code.POOL_INCOMPLETE, subject, listed(pool.problems, 1))
        problems = map(view.cluster.devices.node_selector_problem, pool.devices)
        if problem := next(filter(None, problems), ""):
            text = f"{problem}; the scheduler fails each pod for which it chooses that device"
            yield Finding(Code.POOL_INVALID, subject, text)


def hardware(view: View) -> Iterator[Finding]:
    """Reports hardware that several drivers publish, which could be allocated twice."""
    on_node: dict[str, list[PublishedDevice]] = defaultdict(list)
    for published in view.devices():
        if node := published.node_selection[0]:
            on_node[node].append(published)
    # By node and by PCI address or UUID: one device of each driver that publishes that hardware.
    devices_by_identity: dict[tuple[str, str], dict[str, str]] = defaultdict(dict)
    for node, node_devices in on_node.items():
        if len({device.id.driver for device in node_devices}) <= 1:
            continue
        for published in node_devices:
            for name in identities(published.device):
                devices_by_identity[node, name].setdefault(published.id.driver, str(published.id))
    # The same devices can share both an address and a UUID, and are reported only once.
    overlaps: dict[tuple[str, str], list[str]] = defaultdict(list)
    for (node, name), devices in devices_by_identity.items():
        if len(devices) > 1:
            what = f"PCI device {name}" if ":" in name else f"UUID {name}"
            overlaps[node, listed(devices.values())].append(what)
    for (node, names), hardware_names in sorted(overlaps.items()):
        text = f"{min(hardware_names)} is published by several drivers: {names}"
        yield Finding(Code.PUBLISHED_TWICE, f"Node {node}", text)


def nodes(view: View) -> Iterator[Finding]:
    """Reports nodes that have ResourceSlices, but do not exist or are not ready."""
    drivers: dict[str, set[str]] = defaultdict(set)
    for pool in view.cluster.devices.pools():
        for resource_slice in pool.slices:
            if resource_slice.spec.node_name:
                drivers[resource_slice.spec.node_name].add(resource_slice.spec.driver)
    for name, node_drivers in drivers.items():
        node = view.cluster.find("Node", "default", name)
        driver_names = listed(sorted(node_drivers))
        if node is None:
            text = f"does not exist, but has ResourceSlices of {driver_names}"
            yield Finding(Code.NODE_MISSING, f"Node {name}", text)
            continue
        for condition in (node.get("status") or {}).get("conditions") or []:
            ready = condition["type"] != "Ready" or condition["status"] == "True"
            if not ready and view.lasts([condition.get("lastTransitionTime")]):
                text = (
                    f"is not ready, so new pods cannot use the devices published by {driver_names}"
                )
                yield Finding(Code.NODE_NOT_READY, f"Node {name}", text)


def device_plugins(view: View) -> Iterator[Finding]:
    """Reports nodes on which a device plugin and a DRA driver may offer the same devices."""
    class_by_resource = {
        device_class.spec.extended_resource_name: device_class
        for device_class in view.cluster.classes.values()
        if device_class.spec.extended_resource_name
    }
    for node in view.cluster.nodes():
        allocatable = allocatable_of(node)
        # A DeviceClass that names one of the node's extended resources shows the overlap for
        # certain. For the other resources, it is guessed below from their names.
        reported = set()
        for resource in allocatable.keys() & class_by_resource.keys():
            if stored_quantity(allocatable[resource]).nanos <= 0:
                continue
            devices = [
                str(device.id)
                for pool in view.cluster.devices.pools_for(node)
                for device in pool.devices
                if _selects(class_by_resource[resource], device)
            ]
            if devices:
                text = f"both a device plugin and DRA provide {resource}: {listed(devices)}"
                yield Finding(Code.DEVICE_PLUGIN, f"Node {node['metadata']['name']}", text)
                reported.add(resource)
        if not any("/" in name for name in allocatable):
            continue  # the node has no extended resources
        for driver in _drivers_on(node, view):
            for resource in set(node_problems.plugin_resources(node, driver)) - reported:
                yield _beside_driver(node["metadata"]["name"], driver, resource, view)


def _drivers_on(node: JSON, view: View) -> list[str]:
    """Returns the drivers that publish node-local devices for the node."""
    pools = view.cluster.devices.pools_for(node)
    return sorted({p.id[0] for p in pools if any(d.node_selection[0] for d in p.devices)})


def _beside_driver(node: str, driver: str, resource: str, view: View) -> Finding:
    """Returns the finding for a device plugin that only its resource name links to a driver."""
    users = [
        f"{namespace_of(pod)}/{pod['metadata']['name']}"
        for pod in view.cluster.fleet().pods
        if pod["spec"]["nodeName"] == node and requests(pod)[resource]
        if not extended_claim_status(pod)
    ]
    text = (
        f"a device plugin offers {resource} and driver {driver} publishes devices; if these are "
        "the same, two pods can get one device"
    )
    if users:
        text += f"; those that the plugin gave to {listed(users)} appear free"
    return Finding(Code.PLUGIN_BESIDE_DRIVER, f"Node {node}", text)


def old_kubelets(view: View) -> Iterator[Finding]:
    """Reports nodes with devices whose kubelet is too old for DRA, or hangs when a driver idles."""
    for node in view.cluster.nodes():
        old = node_problems.old_kubelet(node)
        deadlocking = node_problems.deadlocking_kubelet(node)
        drivers = _drivers_on(node, view) if old or deadlocking else []
        if not drivers:
            continue
        subject = f"Node {node['metadata']['name']}"
        if old:
            text = f"its kubelet is {old}, so pods may not get the devices of {listed(drivers)}"
            yield Finding(Code.KUBELET_OLD, subject, text)
        else:
            text = (
                f"its kubelet is {deadlocking}, which can stop calling {listed(drivers)} after 30 "
                "idle minutes, so that pods hang without an Event"
            )
            advice = "upgrade the node to 1.34.2 or later; until then, restart a kubelet that hangs"
            yield Finding(Code.KUBELET_OLD, subject, text, advice)


def _selects(device_class: DeviceClass, device: PublishedDevice) -> bool:
    """Returns whether the class selects the device. A selector error counts as no match."""
    try:
        return _is_selected(device_class, device)
    except CelError:
        return False


def _is_selected(device_class: DeviceClass, device: PublishedDevice) -> bool:
    return all(
        item.expression is not None and device.is_selected_by(item.expression)
        for item in device_class.spec.selectors
    )


def classes(view: View) -> Iterator[Finding]:
    """Reports DeviceClasses whose selectors fail on a device, or select none."""
    devices = list(view.devices())
    for name, device_class in view.cluster.classes.items():
        subject = f"DeviceClass {name}"
        selected = 0
        for device in devices:
            try:
                selected += _is_selected(device_class, device)
            except CelError as error:
                text = f"its selector fails on {device.id}, so no claim of the class gets a device"
                yield Finding(
                    Code.CLASS_FAILS,
                    subject,
                    f"{text}: {error}",
                    _missing_field_advice(device_class, device),
                )
                break
        else:
            if not selected:
                text = f"selects none of {counted(len(devices), 'device')}"
                advice = ""
                if host_sets.absent_set(device_class, view.cluster.devices):
                    checks = host_sets.advice(device_class, view.cluster.devices)
                    advice = f"if a node should have such a device, {checks}"
                yield Finding(Code.CLASS_EMPTY, subject, text, advice)


def _missing_field_advice(device_class: DeviceClass, device: PublishedDevice) -> str:
    """Suggests ``has()`` if a selector reads a field that a device of its driver lacks.

    The usual advice, to check the driver first, would not help then.
    """
    with contextlib.suppress(CelError):
        for selector in device_class.spec.selectors:
            expression = selector.expression or ""
            for field in compile_selector(expression).referenced_fields:
                identifiers = device.candidate.input.identifiers(field.map).get(field.domain, ())
                targets_driver = "device.driver" in expression or field.domain == device.id.driver
                if targets_driver and field.identifier not in identifiers:
                    return f"check for the field before it is used: has({field}) && …"
    return ""


def taint_rules(view: View) -> Iterator[Finding]:
    """Reports DeviceTaintRules that select no device, or that taint all devices."""
    devices = [device.id for device in view.devices()]
    rules = view.cluster.devices.rules
    selected = Counter(name for device in devices for name in rules.selecting(device))
    for name, rule in rules.by_key.items():
        subject = f"DeviceTaintRule {name}"
        taint = rule.spec.taint
        if taint.key == TAINT_KEY and name.startswith(RULE_PREFIX):
            continue  # a drain's rule stays until its device is published again
        if name.startswith(PROBE_RULE_PREFIX) and taint.known_effect is Effect.NONE:
            continue  # a probe rule is meant to select nothing, and the operator deletes it
        if not selected[name]:
            text = "selects no published device"
            # Without consumable capacity, a shared device is published as copies such as
            # fuse-share-3, which a rule for the name fuse does not select.
            for device in devices:
                original = device._replace(device=original_name(device.device))
                if name in rules.selecting(original):
                    text += f"; it misses copies such as {device.device}, which dra drain selects"
                    break
            yield Finding(Code.RULE_WITHOUT_DEVICES, subject, text)
        elif 1 < len(devices) == selected[name] and taint.known_effect is not Effect.NONE:
            text = f"taints all {len(devices)} devices of the cluster with {taint.effect}"
            yield Finding(Code.RULE_FOR_ALL_DEVICES, subject, text)
