"""``dra`` drops the nulls that an API server reads as absent, and keeps those that it does not."""

import pytest

from dra_cli.inputs import documents
from dra_testing.objects.mutated_files import CLUSTER, WORKLOADS, with_nulls
from dra_testing.programs.command_line import write

pytestmark = pytest.mark.control_plane

PATHS = {
    "Node": "/api/v1/nodes",
    "Pod": "/api/v1/namespaces/default/pods",
    "Deployment": "/apis/apps/v1/namespaces/default/deployments",
    "DeviceClass": "/apis/resource.k8s.io/v1/deviceclasses",
    "DeviceTaintRule": "/apis/resource.k8s.io/v1/devicetaintrules",
    "ResourceSlice": "/apis/resource.k8s.io/v1/resourceslices",
    "ResourceClaim": "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims",
    "ResourceClaimTemplate": "/apis/resource.k8s.io/v1/namespaces/default/resourceclaimtemplates",
}


def example(kind):
    item = next(item for item in (*CLUSTER, *WORKLOADS) if item["kind"] == kind)
    if kind == "Pod":  # the cluster lacks the classes that the first manifest names
        spec = {name: value for name, value in WORKLOADS[0]["spec"].items() if "Class" not in name}
        item = item | {"spec": spec, "status": {}}
    if kind == "ResourceSlice":  # a device with resources of its node needs that Node
        devices = [d for d in item["spec"]["devices"] if "nodeAllocatableResources" not in d]
        item = item | {"spec": item["spec"] | {"devices": devices}}
    return item | {"metadata": {"name": "null-fields"}}


def stored(control_plane, item):
    """Returns the labels and the spec that the API server would store, without generated parts."""
    answer = control_plane.client.ok("POST", PATHS[item["kind"]], item, dryRun="All")
    spec = answer["spec"]
    spec.get("taint", {}).pop("timeAdded", None)
    spec.pop("volumes", None)  # that of the service account has a random name
    for container in (*spec.get("containers", ()), *spec.get("initContainers", ())):
        container.pop("volumeMounts", None)
    return answer["metadata"].get("labels"), spec


def as_read(item, tmp_path):
    (document,) = documents.load(str(write(tmp_path / "object.json", item)))
    return document.data


@pytest.mark.parametrize("kind", PATHS)
def test_a_null_field_is_absent_for_both(kind, control_plane, tmp_path):
    plain = example(kind)
    assert stored(control_plane, with_nulls(plain)) == stored(control_plane, plain)
    assert as_read(with_nulls(plain), tmp_path) == plain


def test_a_null_in_a_map_a_list_or_opaque_parameters_counts_for_both(control_plane, tmp_path):
    item = example("DeviceClass")
    item["metadata"]["labels"] = {"team": None}
    opaque = {"driver": "gpu.example.com", "parameters": {"mode": None}}
    item["spec"] = {"config": [{"opaque": opaque}]}
    labels, spec = stored(control_plane, item)
    assert labels == {"team": ""}
    assert spec["config"][0]["opaque"]["parameters"] == {"mode": None}
    item["spec"]["selectors"] = [None]
    assert control_plane.client.call("POST", PATHS["DeviceClass"], item, dryRun="All").code == 422
    assert as_read(item, tmp_path) == item
