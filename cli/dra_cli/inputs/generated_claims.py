"""Makes the claims and templates that controllers would make for a ComputeDomain or a PodGroup."""

from __future__ import annotations

import copy
from collections.abc import Iterator
from typing import Final

from dra_cli.lint.references import generated_templates
from dra_core import wire
from dra_core.allocation.reasons import Finding
from dra_core.cluster.snapshot import ClusterSnapshot, key_of, namespace_of
from dra_core.pending import not_modelled
from dra_core.simulation import compute_domains
from dra_core.wire import JSON
from dra_core.workloads import workloads
from dra_core.workloads.owners import owner_of

_TEMPLATE: Final = "ResourceClaimTemplate"
#: This key marks a placeholder for a template whose requests are unknown. Its value is the kind and
#: name of the object that asks for the template.
_MAKER: Final = "madeFor"
#: NVIDIA's controller makes this request for any ComputeDomain. Its allocationMode only becomes a
#: parameter for the driver.
_CHANNEL: Final = {
    "name": "channel",
    "exactly": {"deviceClassName": compute_domains.CHANNEL_CLASS},
}
_GROUP_GATE: Final = "DRAWorkloadResourceClaims"


def add_templates(item: JSON, snapshot: ClusterSnapshot) -> None:
    """Adds the templates that a custom resource asks for, unless they exist."""
    for name in generated_templates([item]):
        namespace, owner = key_of(item)
        if snapshot.find(_TEMPLATE, namespace, name):
            continue
        devices: JSON = {}
        template = _object(_TEMPLATE, namespace, name, {"spec": {"devices": devices}})
        is_of_nvidia = str(item.get("apiVersion")).startswith("resource.nvidia.com/")
        if is_of_nvidia and item.get("kind") == "ComputeDomain":
            devices["requests"] = [_CHANNEL]
        else:
            template[_MAKER] = f"{item.get('kind')} {owner}"
        snapshot.add([template])


def _object(kind: str, namespace: str, name: str, spec: JSON) -> JSON:
    metadata = {"name": name, "namespace": namespace}
    return {"apiVersion": wire.API_VERSION, "kind": kind, "metadata": metadata, "spec": spec}


def stand_ins(workload: JSON, snapshot: ClusterSnapshot) -> Iterator[Finding]:
    """Yields a caveat for each template of the workload that a controller has yet to create."""
    for name in dict.fromkeys(e["resourceClaimTemplateName"] for e in _template_entries(workload)):
        template = snapshot.find(_TEMPLATE, namespace_of(workload), name) or {}
        if maker := template.get(_MAKER):
            text = f"the devices of template {name}, which is yet to be made for {maker}"
            yield not_modelled.omission("generated-template", text, template=name)


def _template_entries(workload: JSON) -> list[JSON]:
    entries = workloads.template_of(workload)["spec"].get("resourceClaims") or []
    return [entry for entry in entries if entry.get("resourceClaimTemplateName")]


def with_group_claims(workload: JSON, snapshot: ClusterSnapshot) -> tuple[JSON, list[Finding]]:
    """Returns the workload with the claims that its pods share by their PodGroup, and caveats."""
    scheduling_group = workloads.template_of(workload)["spec"].get("schedulingGroup") or {}
    group = scheduling_group.get("podGroupName")
    if not group:
        return workload, []
    workload = copy.deepcopy(workload)
    namespace = namespace_of(workload)
    pod_group = snapshot.find("PodGroup", namespace, group) or {}
    group_entries = (pod_group.get("spec") or {}).get("resourceClaims") or []
    caveats = []
    for entry in _template_entries(workload):
        name = entry["name"]
        claim = _claim_of_group(namespace, group, name, snapshot)
        if claim is None and entry in group_entries:
            caveat = f"its pods share claim {name} only with the feature gate {_GROUP_GATE}"
            if _GROUP_GATE in snapshot.devices.gates_off:
                caveats.append(f"{caveat}, which is taken to be off")
            else:
                caveats.append(f"{caveat}, which is taken to be on")
                claim = _add_claim(namespace, group, entry, snapshot)
        if claim:
            del entry["resourceClaimTemplateName"]
            entry["resourceClaimName"] = claim
    return workload, [not_modelled.omission("pod-group", text, group=group) for text in caveats]


def _claim_of_group(
    namespace: str, group: str, entry: str, snapshot: ClusterSnapshot
) -> str | None:
    """Returns the name of a PodGroup's existing claim for an entry of ``resourceClaims``.

    Snapshots may lack its annotation, so the claim is known by its owner and its generated name.
    """
    for (claim_ns, name), claim in snapshot.objects.get("ResourceClaim", {}).items():
        name_matches = claim_ns == namespace and name.rpartition("-")[0] == f"{group}-{entry}"
        if name_matches and owner_of(claim, snapshot) == ("PodGroup", namespace, group):
            return name
    return None


def _add_claim(namespace: str, group: str, entry: JSON, snapshot: ClusterSnapshot) -> str | None:
    """Adds a PodGroup's claim from its template. Returns its name, or None without a template."""
    template = snapshot.find(_TEMPLATE, namespace, entry["resourceClaimTemplateName"])
    if template is None:
        return None
    name = f"{entry['name']} of PodGroup {group}"
    spec = wire.to_v1(template)["spec"].get("spec", {})
    snapshot.add([_object("ResourceClaim", namespace, name, spec)])
    return name
