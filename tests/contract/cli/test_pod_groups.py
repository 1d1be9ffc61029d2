"""Commands read the pods of a PodGroup from a server, although its claim does not name them."""

import yaml

from dra_testing.programs.command_line import CASES, dra
from testcluster import kubeconfig

GROUP = "/apis/resource.k8s.io/v1"
PATHS = {
    "ResourceSlice": f"{GROUP}/resourceslices",
    "ResourceClaim": f"{GROUP}/namespaces/default/resourceclaims",
    "Pod": "/api/v1/namespaces/default/pods",
}


def test_the_pods_of_a_group_are_listed_live_and_from_a_snapshot(embedded_api, tmp_path):
    for item in yaml.safe_load_all((CASES / "group-runs.yaml").read_text()):
        if path := PATHS.get(item["kind"]):
            name = item["metadata"]["name"]
            stored = embedded_api.ok("POST", path, item | {"metadata": {"name": name}})
            if "status" in item:
                embedded_api.ok("PUT", f"{path}/{name}/status", stored | {"status": item["status"]})
    live = f"--kubeconfig={kubeconfig.write(tmp_path / 'config', embedded_api.url)}"
    assert dra("snapshot", tmp_path / "cluster.json", live).status == 0
    for source in ([live], [live, "--node=a"], ["-f", tmp_path / "cluster.json"]):
        assert "default/w0, default/w1" in dra("devices", *source).out
