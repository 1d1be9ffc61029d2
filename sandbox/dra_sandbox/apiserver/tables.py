"""Builds the tables that ``kubectl get`` prints.

The column definitions are recorded from real API servers; this module computes the cells. Kinds for
which it has no code get only the columns NAME and AGE.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Mapping
from typing import Any, Final

from dra_core import times
from dra_core.wire import label_selectors
from dra_sandbox.apiserver import pod_cells
from dra_sandbox.apiserver.discovery import Catalog, GroupResource, Resource
from dra_sandbox.apiserver.schema import JSON, value_at

Cell = Callable[[JSON], Any]

_NONE: Final = "<none>"
_UNKNOWN: Final = "<unknown>"
_ROLE: Final = "node-role.kubernetes.io/"
_AGE: Final[JSON] = {
    "name": "Age", "type": "string", "format": "", "description": "", "priority": 0,
}  # fmt: skip
_NAME: Final[JSON] = {**_AGE, "name": "Name", "format": "name"}


def columns(catalog: Catalog, resource: Resource) -> list[JSON]:
    if printed := _printer_columns(resource):
        return [_NAME, *({key: item.get(key, _AGE[key]) for key in _AGE} for item in printed)]
    recorded = catalog.columns.get(f"{resource.api_version}/{resource.plural}")
    known = {"Name", "Age", *_CELLS.get(resource.group_resource, ())}
    if recorded and resource.group_resource in _CELLS:
        return [column for column in recorded if column["name"] in known]
    return [_NAME, _AGE]


def row(resource: GroupResource, definitions: list[JSON], obj: JSON) -> list[Any]:
    cells = {"Name": _name, "Age": _age, **_CELLS.get(resource, {})}
    return [cells[column["name"]](obj) for column in definitions]


def custom_row(resource: Resource, obj: JSON) -> list[Any]:
    """Returns the table row of a custom resource.

    In the ``jsonPath`` of a column, only field names are supported, as in ``.spec.size``.
    """
    cells = []
    for column in _printer_columns(resource):
        found = value_at(obj, column["jsonPath"].removeprefix("."))
        cells.append(since(found) if found and column["type"] == "date" else found)
    return [_name(obj), *(cells or [_age(obj)])]


def _printer_columns(resource: Resource) -> list[JSON]:
    return (resource.custom or {}).get("additionalPrinterColumns") or []


def _at(path: str, default: Any = "") -> Cell:
    return lambda obj: value_at(obj, path, default)


def _name(obj: JSON) -> str:
    return str(obj["metadata"]["name"])


def _age(obj: JSON) -> str:
    return since(obj["metadata"].get("creationTimestamp"))


def since(timestamp: str | None) -> str:
    """Returns the age as kubectl prints it, such as ``3m7s`` or ``5h``."""
    if not timestamp:
        return _UNKNOWN
    passed = dt.datetime.now(dt.UTC) - times.parse(timestamp)
    return duration(passed.total_seconds())


def duration(passed: float) -> str:
    seconds = int(passed)
    if seconds < -1:
        return "<invalid>"
    minutes, hours, days = seconds // 60, seconds // 3600, seconds // 86400
    if minutes < 2:
        return f"{max(seconds, 0)}s"
    if hours < 3:
        return _two(minutes, "m", seconds % 60 if minutes < 10 else 0, "s")
    if days < 2:
        return _two(hours, "h", minutes % 60 if hours < 8 else 0, "m")
    if days < 2 * 365:
        return _two(days, "d", hours % 24 if days < 8 else 0, "h")
    return _two(days // 365, "y", days % 365 if days < 8 * 365 else 0, "d")


def _two(large: int, unit: str, small: int, smaller_unit: str) -> str:
    return f"{large}{unit}" + (f"{small}{smaller_unit}" if small else "")


def _node_status(node: JSON) -> str:
    ready = pod_cells.condition(node, "Ready")
    status = "Unknown" if ready is None else "Ready" if ready == "True" else "NotReady"
    return status + (",SchedulingDisabled" if value_at(node, "spec.unschedulable") else "")


def _node_roles(node: JSON) -> str:
    labels = node["metadata"].get("labels") or {}
    roles = {key.removeprefix(_ROLE) for key in labels if key.startswith(_ROLE)}
    return ",".join(sorted(roles - {""})) or _NONE


def _node_address(kind: str) -> Cell:
    def address(node: JSON) -> str:
        found = value_at(node, "status.addresses", [])
        return next((str(a["address"]) for a in found if a.get("type") == kind), _NONE)

    return address


def _kernel(node: JSON) -> str:
    architecture = value_at(node, "status.nodeInfo.architecture")
    kernel = value_at(node, "status.nodeInfo.kernelVersion") or _UNKNOWN
    return f"{kernel} ({architecture})" if architecture else str(kernel)


def _claim_state(claim: JSON) -> str:
    deleted = "deletionTimestamp" in claim["metadata"]
    if not value_at(claim, "status.allocation"):
        return "deleted" if deleted else "pending"
    reserved = ["reserved"] if value_at(claim, "status.reservedFor") else []
    return ",".join([*(["deleted"] if deleted else []), "allocated", *reserved])


def _first_seen(event: JSON) -> str:
    return since(event.get("firstTimestamp") or event.get("eventTime"))


def _last_seen(event: JSON) -> str:
    last = value_at(event, "series.lastObservedTime") or event.get("lastTimestamp")
    return since(last) if last else _first_seen(event)


def _event_count(event: JSON) -> int:
    return int(value_at(event, "series.count") or event.get("count") or 1)


def _event_target(event: JSON) -> str:
    target = event.get("involvedObject") or {}
    return "/".join(filter(None, [str(target.get("kind", "")).lower(), target.get("name")]))


def _event_source(event: JSON) -> str:
    component = value_at(event, "source.component") or event.get("reportingComponent")
    instance = value_at(event, "source.host") or event.get("reportingInstance")
    return ", ".join(filter(None, [component, instance]))


def _ready_replicas(workload: JSON) -> str:
    return (
        f"{value_at(workload, 'status.readyReplicas', 0)}/{value_at(workload, 'spec.replicas', 0)}"
    )


def _containers(field: str) -> Cell:
    def joined(workload: JSON) -> str:
        containers = value_at(workload, "spec.template.spec.containers", [])
        return ",".join(str(container.get(field, "")) for container in containers)

    return joined


def _selector(workload: JSON) -> str:
    labels = value_at(workload, "spec.selector.matchLabels", {})
    return label_selectors.text({"matchLabels": labels}) or _NONE


_WORKLOAD: Final[Mapping[str, Cell]] = {
    "Containers": _containers("name"),
    "Images": _containers("image"),
    "Selector": _selector,
}
_CELLS: Final[Mapping[GroupResource, Mapping[str, Cell]]] = {
    ("", "events"): {
        "Last Seen": _last_seen,
        "Type": _at("type"),
        "Reason": _at("reason"),
        "Object": _event_target,
        "Subobject": _at("involvedObject.fieldPath"),
        "Source": _event_source,
        "Message": lambda event: str(event.get("message") or "").strip(),
        "First Seen": _first_seen,
        "Count": _event_count,
    },
    ("", "namespaces"): {"Status": _at("status.phase")},
    ("", "nodes"): {
        "Status": _node_status,
        "Roles": _node_roles,
        "Version": _at("status.nodeInfo.kubeletVersion"),
        "Internal-IP": _node_address("InternalIP"),
        "External-IP": _node_address("ExternalIP"),
        "OS-Image": lambda node: value_at(node, "status.nodeInfo.osImage") or _UNKNOWN,
        "Kernel-Version": _kernel,
        "Container-Runtime": (
            lambda node: value_at(node, "status.nodeInfo.containerRuntimeVersion") or _UNKNOWN
        ),
    },
    ("", "pods"): pod_cells.CELLS,
    ("apps", "deployments"): {
        "Ready": _ready_replicas,
        "Up-to-date": _at("status.updatedReplicas", 0),
        "Available": _at("status.availableReplicas", 0),
        **_WORKLOAD,
    },
    ("apps", "replicasets"): {
        "Desired": _at("spec.replicas", 0),
        "Current": _at("status.replicas", 0),
        "Ready": _at("status.readyReplicas", 0),
        **_WORKLOAD,
    },
    ("coordination.k8s.io", "leases"): {"Holder": _at("spec.holderIdentity")},
    ("policy", "poddisruptionbudgets"): {
        "Min Available": lambda budget: str(value_at(budget, "spec.minAvailable", "N/A")),
        "Max Unavailable": lambda budget: str(value_at(budget, "spec.maxUnavailable", "N/A")),
        "Allowed Disruptions": _at("status.disruptionsAllowed", 0),
    },
    ("resource.k8s.io", "resourceclaims"): {"State": _claim_state},
    ("resource.k8s.io", "resourceslices"): {
        "Node": _at("spec.nodeName"),
        "Driver": _at("spec.driver"),
        "Pool": _at("spec.pool.name"),
    },
}
