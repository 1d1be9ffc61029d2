"""The check of ``dra doctor`` for a driver that runs without the DeviceClass that pods need."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from dra_cli.doctor import waiting_pods
from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import View
from dra_core.allocation.placement.extended_resources import implied_class
from dra_core.allocation.placement.nodes import requests
from dra_core.cluster.snapshot import key_of
from dra_core.errors import InvalidValue, listed
from dra_core.wire import JSON


def awaited(view: View) -> Iterator[Finding]:
    """Reports missing classes for which pods wait, if a publishing driver has the same name."""
    publishing = {pool.id[0] for pool in view.cluster.devices.pools()}
    missing = publishing - view.cluster.classes.keys()
    if not missing:
        return
    pods_by_class: dict[str, list[str]] = defaultdict(list)
    for pod in waiting_pods.unscheduled(view):
        try:
            names = missing.intersection(_named_classes(pod, view))
        except InvalidValue:
            continue  # dra explain names a malformed claim
        for name in names:
            pods_by_class[name].append("/".join(key_of(pod)))
    for name, pods in sorted(pods_by_class.items()):
        text = (
            "does not exist, although the driver of that name has ResourceSlices, and pods wait "
            f"for it: {listed(sorted(pods))}"
        )
        yield Finding(Code.CLASS_MISSING, f"DeviceClass {name}", text)


def _named_classes(pod: JSON, view: View) -> Iterator[str]:
    """Yields the classes that must exist. The scheduler needs those of all subrequests, too."""
    for request in waiting_pods.unallocated_requests(pod, view):
        if request.exactly:
            yield request.exactly.device_class_name
        for subrequest in request.first_available:
            yield subrequest.device_class_name
    yield from map(implied_class, requests(pod))
