"""``dra explain`` and ``dra doctor`` for a container that a removed device plugin blocks."""

import pytest

from dra_testing.objects import builders
from dra_testing.programs.command_line import doctor, dra
from testcluster import kubeconfig
from testcluster.api import Api

PODS = "/api/v1/namespaces/default/pods"
COMMANDS = (["explain", "pod", "new"], ["doctor"])
MESSAGE = "endpoint not found in cache for a registered resource: devic.es/tun"


def pod(name, node="n1", **status):
    container = {"name": "a", "image": "x", "resources": {"limits": {"devic.es/tun": "1"}}}
    spec = {"nodeName": node, "containers": [container]}
    return builders.pod(name, spec, namespace="default", status={"phase": "Running", **status})


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("phase", ["Pending", "Running"])
@pytest.mark.usefixtures("doctor_without_pause")
def test_the_pods_to_delete_are_named(embedded_api, tmp_path, phase):
    api, config = Api(embedded_api.url), kubeconfig.write(tmp_path / "config", embedded_api.url)

    def printed(*command):
        return " ".join(dra(*command, f"--kubeconfig={config}").out.split())

    api.ok("POST", "/api/v1/nodes", {"metadata": {"name": "n1"}})
    waiting = {"reason": "CreateContainerConfigError", "message": MESSAGE}
    new = pod(
        "new",
        phase=phase,
        containerStatuses=[{"name": "a", "state": {"waiting": waiting}}],
        extendedResourceClaimStatus={"requestMappings": [{"resourceName": "devic.es/tun"}]},
    )
    for item in (new, pod("old"), pod("elsewhere", "n2"), pod("ended", phase="Succeeded")):
        stored = api.ok("POST", PODS, item)
        path = f"{PODS}/{item['metadata']['name']}/status"
        api.ok("PUT", path, stored | {"status": item["status"]})
    for command in COMMANDS:
        text = printed(*command)
        assert "delete the pods that got it from the plugin: default/old" in text
        assert not [name for name in ("elsewhere", "ended") if f"default/{name}" in text]
    assert "former-plugin" in doctor(config).out
    api.ok("DELETE", f"{PODS}/old", {"gracePeriodSeconds": 0})
    assert "kubelet_internal_checkpoint" in printed(*COMMANDS[0])
