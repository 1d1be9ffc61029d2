"""``dra simulate`` predicts what an API server with its default gates stores."""

import pytest

from dra_testing.api import embedded_api
from dra_testing.objects.builders import request
from dra_testing.objects.small_clusters import node, template, workload
from dra_testing.programs.command_line import dra, write
from testcluster import kubeconfig
from testcluster.fixtures import running

GROUP = "/apis/resource.k8s.io/v1"
GATE = "DRADerivedAttributes"


@pytest.fixture(params=["sandbox", pytest.param("real", marks=pytest.mark.control_plane)])
def server(request, tmp_path):
    if request.param == "sandbox":
        with embedded_api.serve(37, **{GATE: False}) as api:
            yield api, kubeconfig.write(tmp_path / "config", api.url)
        return
    without = ("kube-controller-manager", "kube-scheduler")
    with running(request.config, gates="none", without=without) as real:
        yield real.client, real.kubeconfig


def test_derived_attributes_are_dropped(server, tmp_path):
    api, config = server
    host, devices, device_class = node("n1", 1)
    api.ok("POST", "/api/v1/namespaces", {"metadata": {"name": "ml"}})
    api.call("POST", "/api/v1/namespaces/ml/serviceaccounts", {"metadata": {"name": "default"}})
    api.ok("POST", "/api/v1/nodes", host)
    api.ok("PATCH", "/api/v1/nodes/n1", {"spec": {"taints": None}}, patch="merge")
    api.ok("POST", f"{GROUP}/resourceslices", devices)
    api.ok("POST", f"{GROUP}/deviceclasses", device_class)
    derived = request("gpu", derivedAttributes=[{"name": "derived/s", "expression": "1"}])
    manifest = template(derived, constraints=[{"matchAttribute": "derived/s"}])
    simulate = ("simulate", "-f", write(tmp_path / "new.yaml", manifest, workload()))
    live = ("--kubeconfig", config)
    dra("snapshot", tmp_path / "cluster.json", *live)
    for source in (live, ("-f", tmp_path / "cluster.json")):
        result = dra(*simulate, *source)
        assert result.status == 1
        assert f"{GATE} is disabled" in result.err
        assert dra(*simulate, *source, f"--feature-gates={GATE}=true").status == 0

    claim = {"metadata": {"name": "c"}, "spec": manifest["spec"]["spec"]}
    api.ok("POST", f"{GROUP}/namespaces/ml/resourceclaims", claim)
    assert f"because the feature gate {GATE}" in dra("explain", "claim/ml/c", *live).out
