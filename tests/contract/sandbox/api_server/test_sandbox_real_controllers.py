"""kube-scheduler and kube-controller-manager work with the API server of the sandbox."""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from dra_testing.api.embedded_api import serve
from testcluster import build, kubeconfig
from testcluster.api import Api
from testcluster.errors import Unavailable
from testcluster.polling import wait_for
from testcluster.progress import Progress

pytestmark = pytest.mark.control_plane

DEVICES = "/apis/resource.k8s.io/v1"
DEMO = "/api/v1/namespaces/demo"
CLAIMS = f"{DEVICES}/namespaces/demo/resourceclaims"
ROOM = {"cpu": "8", "memory": "8Gi", "pods": "100"}
CLAIM = {"devices": {"requests": [{"name": "gpu", "exactly": {"deviceClassName": "gpu"}}]}}
POD = {
    "containers": [{"name": "main", "image": "x", "resources": {"claims": [{"name": "gpu"}]}}],
    "resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "gpu"}],
    "terminationGracePeriodSeconds": 0,
}
SLICE = {
    "driver": "gpu.example.com",
    "nodeName": "node-1",
    "pool": {"name": "node-1", "generation": 1, "resourceSliceCount": 1},
    "devices": [{"name": "gpu-0"}, {"name": "gpu-1"}],
}


@pytest.fixture
def api(tmp_path: Path) -> Iterator[Api]:
    """The sandbox's API server with kube-scheduler and kube-controller-manager."""
    try:
        programs = build.ensure("kube-1.37", Progress())
    except Unavailable as reason:
        pytest.skip(str(reason))
    with serve() as server, contextlib.ExitStack() as running:
        credentials = kubeconfig.write(tmp_path / "kubeconfig", server.url)
        for name in ("kube-controller-manager", "kube-scheduler"):
            options = [f"--kubeconfig={credentials}", "--leader-elect=false", "--secure-port=0"]
            log = running.enter_context((tmp_path / name).open("w"))
            process = subprocess.Popen([programs / name, *options], stderr=log)
            running.enter_context(process)
            running.callback(process.kill)
        yield server


def names(api: Api, path: str) -> list[str]:
    return [item["metadata"]["name"] for item in api.ok("GET", path)["items"]]


def test_a_deployment_with_claims_from_a_template(api: Api) -> None:
    conditions = [{"type": "Ready", "status": "True"}]
    node = {"allocatable": ROOM, "capacity": ROOM, "conditions": conditions}
    api.ok("POST", "/api/v1/nodes", {"metadata": {"name": "node-1"}, "status": node})
    api.ok("POST", f"{DEVICES}/deviceclasses", {"metadata": {"name": "gpu"}, "spec": {}})
    api.ok("POST", f"{DEVICES}/resourceslices", {"metadata": {"name": "s"}, "spec": SLICE})
    api.ok("POST", "/api/v1/namespaces", {"metadata": {"name": "demo"}})
    template = {"metadata": {"name": "gpu"}, "spec": {"spec": CLAIM}}
    api.ok("POST", f"{DEVICES}/namespaces/demo/resourceclaimtemplates", template)
    labels = {"app": "a"}
    pods = {"metadata": {"labels": labels}, "spec": POD}
    spec = {"replicas": 2, "selector": {"matchLabels": labels}, "template": pods}
    deployments = "/apis/apps/v1/namespaces/demo/deployments"
    api.ok("POST", deployments, {"metadata": {"name": "a"}, "spec": spec})

    def bound() -> list[Any]:
        found = api.ok("GET", f"{DEMO}/pods", fieldSelector="spec.nodeName=node-1")["items"]
        return found if len(found) == 2 else []

    first, _ = wait_for("two pods on the node", bound, timeout=60)
    results = [
        result["device"]
        for claim in api.ok("GET", CLAIMS)["items"]
        for result in claim["status"]["allocation"]["devices"]["results"]
    ]
    assert sorted(results) == ["gpu-0", "gpu-1"]

    gone = first["metadata"]["name"]
    api.ok("DELETE", f"{DEMO}/pods/{gone}")
    wait_for(
        "a replacement for the pod", lambda: gone not in names(api, f"{DEMO}/pods") and bound()
    )

    api.ok("DELETE", "/api/v1/namespaces/demo")
    wait_for(
        "the namespace is deleted",
        lambda: api.call("GET", "/api/v1/namespaces/demo").code == 404,
        timeout=60,
    )
    assert names(api, f"{DEVICES}/resourceclaims") == []
