"""Kind-specific rules for creating, updating and deleting objects.

The rules correspond to the strategies in ``pkg/registry`` of Kubernetes. Kinds that this module
does not mention behave like ConfigMap.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from dra_sandbox.apiserver import custom_resources, pods
from dra_sandbox.apiserver.discovery import GroupResource, Resource
from dra_sandbox.apiserver.schema import JSON

_CORE: Final = ""
_DEVICES: Final = "resource.k8s.io"
_ADMISSION: Final = (
    "mutatingadmissionpolicies mutatingadmissionpolicybindings mutatingwebhookconfigurations "
    "validatingadmissionpolicies validatingadmissionpolicybindings validatingwebhookconfigurations"
)


def _resources(**plurals: str) -> frozenset[GroupResource]:
    groups = {
        "core": _CORE, "devices": _DEVICES, "rbac": "rbac.authorization.k8s.io",
        "admission": "admissionregistration.k8s.io", "flowcontrol": "flowcontrol.apiserver.k8s.io",
        "storage": "storage.k8s.io", "node": "node.k8s.io", "coordination": "coordination.k8s.io",
        "networking": "networking.k8s.io", "scheduling": "scheduling.k8s.io",
        "discovery": "discovery.k8s.io",
    }  # fmt: skip
    return frozenset(
        (groups.get(group, group), plural)
        for group, names in plurals.items()
        for plural in names.split()
    )


#: Kinds with ``metadata.generation``, which counts changes outside metadata and status.
_GENERATION: Final = _resources(
    core="pods podtemplates replicationcontrollers",
    apps="daemonsets deployments replicasets statefulsets",
    batch="cronjobs jobs",
    autoscaling="horizontalpodautoscalers",
    policy="poddisruptionbudgets",
    devices="deviceclasses devicetaintrules resourceslices",
    networking="ingressclasses ingresses networkpolicies",
    flowcontrol="flowschemas prioritylevelconfigurations",
    scheduling="priorityclasses",
    discovery="endpointslices",
    storage="csidrivers",
    admission=_ADMISSION,
)
#: Kinds for which PUT creates a missing object.
_CREATED_BY_UPDATE: Final = _resources(
    core="endpoints events limitranges services",
    coordination="leasecandidates leases",
    node="runtimeclasses",
    rbac="clusterrolebindings clusterroles rolebindings roles",
)
#: Kinds whose PUT needs a resourceVersion.
_VERSION_NEEDED: Final = _resources(
    policy="poddisruptionbudgets",
    coordination="leasecandidates leases",
    node="runtimeclasses",
    storage="csidrivers csinodes csistoragecapacities volumeattachments",
    scheduling="compositepodgroups podgroups workloads",
    devices="resourcepoolstatusrequests",
    admission=_ADMISSION,
)
#: Kinds for which DELETE returns the object; for others it returns a Status.
_RETURNS_DELETED: Final = _resources(
    core=(
        "namespaces persistentvolumeclaims persistentvolumes pods podtemplates resourcequotas "
        "serviceaccounts services"
    ),
    devices=(
        "deviceclasses resourceclaims resourceclaimtemplates resourcepoolstatusrequests "
        "resourceslices"
    ),
    storage="csidrivers csinodes storageclasses volumeattachments volumeattributesclasses",
)
#: Kinds whose new objects keep the status that the client sends.
_STATUS_FROM_CREATOR: Final = _resources(core="nodes")
#: Kinds whose metadata cannot be changed through the status subresource.
_STATUS_ONLY: Final = _resources(
    devices="devicetaintrules resourceclaims resourcepoolstatusrequests",
    scheduling="compositepodgroups podgroups",
    storage="csinodes volumeattachments",
)
#: Kinds whose names need not be DNS subdomains.
_PATH_NAMES: Final = _resources(rbac="clusterrolebindings clusterroles rolebindings roles")

#: Kinds whose finalizers need no domain.
_ANY_FINALIZER: Final = _resources(core="events", coordination="leasecandidates leases")

#: DeviceTaintRule: its older versions behave differently in PUT and DELETE.
_RULE: Final = (_DEVICES, "v1", "DeviceTaintRule")

_INITIAL_STATUS: Final[Mapping[GroupResource, JSON]] = {
    (_CORE, "namespaces"): {"phase": "Active"},
    (_CORE, "persistentvolumeclaims"): {"phase": "Pending"},
    (_CORE, "persistentvolumes"): {"phase": "Pending"},
    (_CORE, "pods"): {"phase": "Pending"},
    (_CORE, "services"): {"loadBalancer": {}},
}
#: Metadata that updates can neither change nor remove.
_SYSTEM_METADATA: Final = ("creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds")
#: Metadata that updates of the status cannot change.
_OWN_METADATA: Final = ("annotations", "finalizers", "labels", "ownerReferences")


def created_by_update(resource: Resource) -> bool:
    return resource.group_resource in _CREATED_BY_UPDATE


def needs_version(resource: Resource) -> bool:
    built_in = resource.group_resource in _VERSION_NEEDED or resource.gvk == _RULE
    return built_in or bool(resource.custom)


def returns_deleted(resource: Resource) -> bool:
    old_rule = resource.kind == _RULE[2] and resource.gvk != _RULE
    return resource.group_resource in _RETURNS_DELETED or old_rule


def takes_any_finalizer(resource: Resource) -> bool:
    return resource.group_resource in _ANY_FINALIZER or bool(resource.custom)


def has_path_name(resource: Resource) -> bool:
    return resource.group_resource in _PATH_NAMES


def reset_status(resource: Resource, obj: JSON, empty: JSON) -> None:
    """Discard the status that a client sends with a new object. Controllers set it later."""
    if "status" in resource.subresources and resource.group_resource not in _STATUS_FROM_CREATOR:
        _restore(obj, empty, ("status",))


def prepare_create(resource: Resource, obj: JSON) -> None:
    if resource.group_resource in _GENERATION or resource.custom:
        obj["metadata"]["generation"] = 1
    else:
        obj["metadata"].pop("generation", None)
    if resource.group_resource in _INITIAL_STATUS:
        obj["status"] = dict(_INITIAL_STATUS[resource.group_resource])
    if resource.group_resource == (_CORE, "namespaces"):
        obj["spec"]["finalizers"] = ["kubernetes"]  # removed by the namespace controller
    if resource.group_resource == custom_resources.DEFINITIONS:
        obj["status"] = custom_resources.established(obj)


def prepare_update(resource: Resource, subresource: str, new: JSON, old: JSON) -> None:
    """Restore what an update cannot change, such as the spec in an update of the status."""
    metadata, before = new["metadata"], old["metadata"]
    for name in _SYSTEM_METADATA:
        if name in before:
            metadata[name] = before[name]
    _restore(metadata, before, ("generation",))
    if subresource == "status":
        _restore(new, old, (new.keys() | old.keys()) - {"status", "metadata"})
        if resource.group_resource in _STATUS_ONLY or resource.custom:
            _restore(metadata, before, _OWN_METADATA)
        elif resource.group_resource == (_CORE, "pods"):
            _restore(metadata, before, ("ownerReferences",))
            pods.keep_status(new["status"], old["status"])
        return
    if "status" in resource.subresources:
        _restore(new, old, ("status",))
    if resource.group_resource == (_CORE, "namespaces") and not subresource:
        _restore(new, old, ("spec",))


def count_generation(resource: Resource, new: JSON, old: JSON) -> None:
    has_generation = resource.group_resource in _GENERATION or resource.custom
    if has_generation and _content(resource, new) != _content(resource, old):
        new["metadata"]["generation"] = old["metadata"].get("generation", 0) + 1


def _restore(new: JSON, old: JSON, names: Any) -> None:
    for name in names:
        if name in old:
            new[name] = old[name]
        else:
            new.pop(name, None)


def _content(resource: Resource, obj: JSON) -> JSON:
    ignored = {"apiVersion", "kind", "metadata", "status"}
    found = {name: value for name, value in obj.items() if name not in ignored}
    if resource.group_resource == ("apps", "deployments"):
        found["annotations"] = obj["metadata"].get("annotations")
    return found
