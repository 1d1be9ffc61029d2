"""Unknown fields are errors where API servers refuse them, asked strictly as kubectl does."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

import pytest

from dra_core import wire
from dra_core.validation import pods
from dra_core.validation.unknown_fields import without_unknown
from dra_core.wire.versions import VERSIONS
from dra_testing.differential.server_validation import ApiServer, path_of
from dra_testing.plugins.suites import on_version
from testcluster.repository import TEST_DATA

pytestmark = pytest.mark.control_plane

JSON = dict[str, Any]
EXAMPLES = TEST_DATA / "wire/objects"
#: What pods and workloads say about claims, with names that are nearly right.
CLAIMS = [{"name": "a", "source": {}, "resourceClaimTemplate": "t"}]
CONTAINER = {"name": "c", "image": "i", "resources": {"claims": [{"nam": "a"}], "claim": []}}
POD = {"resourceclaims": [], "resourceClaims": CLAIMS, "containers": [CONTAINER]}
WORKLOAD = {"template": {"spec": POD}}
PODS = {
    "/api/v1/namespaces/default/pods": ("v1", "Pod", POD),
    "/apis/apps/v1/namespaces/default/deployments": ("apps/v1", "Deployment", WORKLOAD),
    "/apis/batch/v1/namespaces/default/cronjobs": (
        "batch/v1",
        "CronJob",
        {"jobTemplate": {"spec": WORKLOAD}},
    ),
}


@pytest.fixture(scope="module", params=["control_plane", on_version("1.36", "control_plane_136")])
def api(request: pytest.FixtureRequest) -> Iterator[ApiServer]:
    with ApiServer(request.getfixturevalue(request.param)) as api:
        yield api


def with_unknown_everywhere(value: Any) -> Any:
    """A field ``zz`` in every object; null, as maps of all types take that."""
    if isinstance(value, dict):
        return {key: with_unknown_everywhere(item) for key, item in value.items()} | {"zz": None}
    return [with_unknown_everywhere(item) for item in value] if isinstance(value, list) else value


def refused(api: ApiServer, path: str, obj: JSON) -> set[str]:
    verdict = api.request("POST", path, obj, strict=True)
    assert verdict.status == 400, verdict.message
    return set(re.findall(r'unknown field "([^"]+)"', verdict.message))


def ours(api: ApiServer, obj: JSON) -> set[str]:
    return {problem.field for problem in without_unknown(obj, api.server)[1]}


@pytest.mark.parametrize("example", sorted(path.stem for path in EXAMPLES.glob("*.json")))
def test_every_object_of_every_kind_and_version(api: ApiServer, example: str) -> None:
    whole = json.loads((EXAMPLES / f"{example}.json").read_text())
    served = [v for v in VERSIONS[whole["kind"]] if _served(api, whole["kind"], v)]
    assert len(served) >= 2
    for version in served:
        obj = with_unknown_everywhere(wire.from_v1(whole, version))
        found = refused(api, path_of(obj, collection=True), obj)
        assert {"zz", "metadata.zz", "spec.zz"} <= found
        assert ours(api, obj) == found


def _served(api: ApiServer, kind: str, version: str) -> bool:
    resources = api.cluster.api("GET", f"/apis/resource.k8s.io/{version}")["resources"]
    return any(resource["kind"] == kind for resource in resources)


@pytest.mark.parametrize("path", PODS)
def test_what_pods_say_about_claims(api: ApiServer, path: str) -> None:
    version, kind, spec = PODS[path]
    metadata = {"name": "p", "lables": {}}
    obj = {"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}
    found = refused(api, path, obj)
    assert len(found) == 6
    assert ours(api, obj) == found


@pytest.mark.parametrize("path", PODS)
@pytest.mark.parametrize("place", ["claims", "names", "reference", "misplaced", "of the pod"])
def test_what_pods_say_wrongly_about_claims(api: ApiServer, path: str, place: str) -> None:
    version, kind, _ = PODS[path]
    resources: JSON = {"claims": [{"name": "a"}]}
    container = {"name": "c", "image": "i", "resources": resources}
    pod = {"resourceClaims": [{"name": "a", "resourceClaimName": "c"}], "containers": [container]}
    match place:
        case "claims":
            resources["claims"] = ["a"]
        case "names":
            pod["resourceClaims"] = [{"name": "a", "resourceClaimName": ["c"]}]
        case "reference":
            resources["claims"] = [{"name": "b"}]
        case "misplaced":
            container["claims"] = resources.pop("claims")
        case _:
            pod["resources"] = resources
    template = {"metadata": {"labels": {"a": "b"}}, "spec": pod}
    selected = {"template": template, "selector": {"matchLabels": {"a": "b"}}}
    pod["restartPolicy"] = "Never" if kind == "CronJob" else "Always"
    job = {"schedule": "@daily", "jobTemplate": {"spec": {"template": template}}}
    spec = {"Pod": pod, "Deployment": selected, "CronJob": job}[kind]
    obj = {"apiVersion": version, "kind": kind, "metadata": {"name": "p"}, "spec": spec}
    verdict = api.request("POST", path, obj, strict=True)
    assert verdict.status in (400, 422)
    assert "laims" in verdict.message
    assert ours(api, obj) or pods.validate(obj)
