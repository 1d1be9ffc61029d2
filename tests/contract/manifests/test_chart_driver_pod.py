"""What a vendor adds to the driver's pod with values of the chart."""

import re

import pytest
import yaml

from testcluster import helm
from testcluster.driver_image import IMAGE
from testcluster.errors import ClusterError

pytestmark = pytest.mark.go

PRIVILEGED = {"securityContext": {"privileged": True}}
NETWORK = {"hostNetwork": True, "port": 9177}
OWN = {"name": "own", "command": ["sh"]}
OTHER = {"name": "other", "image": "example.com/other:1"}
SHARED = {"name": "plugin", "mountPath": "/plugin", "mountPropagation": "Bidirectional"}
HOST_PORT = {"ports": [{"containerPort": 9400, "hostPort": 9400}]}


def host_path(path, **mount):
    return {
        "extraVolumes": [{"name": "host", "hostPath": {"path": path}}],
        "extraVolumeMounts": [{"name": "host", "mountPath": path, **mount}],
    }


NAMESPACES = host_path("/var/run/netns", mountPropagation="HostToContainer")
#: The kinds of fields in the pods of twelve public drivers.
PUBLIC_DRIVERS = {
    "example, ROCm, Intel, Spyre, Rebellions": PRIVILEGED | host_path("/dev"),
    "Google TPU": {
        **NETWORK,
        "initContainers": [OTHER | PRIVILEGED],
        "extraContainers": [OTHER | {"name": "logs"}, OTHER | PRIVILEGED | {"name": "agent"}],
    },
    "NVIDIA": {
        **PRIVILEGED,
        **host_path("/sys", mountPropagation="Bidirectional"),
        "mountPropagation": "Bidirectional",
        "initContainers": [OWN | PRIVILEGED],
        "extraContainers": [OWN | PRIVILEGED | {"name": "second", "volumeMounts": [SHARED]}],
    },
    "OVS-DPDK": PRIVILEGED | {"hostPID": True, "initContainers": [OWN | PRIVILEGED]},
    "dranet": PRIVILEGED | NETWORK | NAMESPACES,
    "SR-IOV": NETWORK | NAMESPACES | {"hostPID": True, "initContainers": [OTHER | PRIVILEGED]},
    "CPU": NETWORK | host_path("/var/run/nri"),
    "memory": PRIVILEGED | NETWORK | {"hostPID": True, "initContainers": [OWN | PRIVILEGED]},
}


def rendered(driver, kind="DaemonSet", **values):
    values |= {"driver": {"profile": "gpu", **driver}, "operator": {"enabled": False}}
    text = helm.run(None, "template", "acme", helm.CHART, "--namespace=default", values=values)
    (found,) = (item for item in yaml.safe_load_all(text) if item and item["kind"] == kind)
    return found


@pytest.mark.parametrize("driver", PUBLIC_DRIVERS.values(), ids=PUBLIC_DRIVERS)
def test_the_pod_of_a_public_driver_is_rendered(driver):
    pod = rendered(driver)["spec"]["template"]["spec"]
    first, *others = pod["containers"]
    assert pod.get("hostNetwork") == driver.get("hostNetwork")
    assert pod.get("hostPID") == driver.get("hostPID")
    port = driver.get("port", 8080)
    assert f"--http-address=:{port}" in first["args"]
    assert first["ports"] == [{"name": "probes", "containerPort": port}]
    assert first["volumeMounts"][0].get("mountPropagation") == driver.get("mountPropagation")
    assert first["volumeMounts"][3:] == driver.get("extraVolumeMounts", [])

    def expected(key):
        image = {"image": IMAGE, "imagePullPolicy": "IfNotPresent"}
        return [item if "image" in item else item | image for item in driver.get(key, [])]

    assert pod.get("initContainers", []) == expected("initContainers")
    assert others == expected("extraContainers")


def test_null_means_the_default():
    """As after --reuse-values from a chart without these values."""
    names = "hostNetwork hostPID port initContainers extraContainers extraRules mountPropagation"
    assert rendered(dict.fromkeys(names.split())) == rendered({})


def test_kubectl_logs_shows_the_driver_among_other_containers():
    metadata = rendered({"extraContainers": [OTHER]})["spec"]["template"]["metadata"]
    assert metadata["annotations"] == {"kubectl.kubernetes.io/default-container": "driver"}


def test_extra_rules_are_added_to_those_of_the_driver():
    rule = {"apiGroups": ["acme.com"], "resources": ["cards"], "verbs": ["get"]}
    rules = rendered({"extraRules": [rule]}, "ClusterRole")["rules"]
    assert rules == [*rendered({}, "ClusterRole")["rules"], rule]


@pytest.mark.parametrize(
    ("driver", "message"),
    [
        (NETWORK | {"maxSurge": 1}, "is 1, but driver.hostNetwork takes the node's port 9177"),
        ({"maxSurge": "10%", "extraContainers": [OTHER | HOST_PORT]}, "set driver.maxSurge to 0"),
        (
            {"maxSurge": 1, "initContainers": [OTHER | HOST_PORT | {"restartPolicy": "Always"}]},
            "driver.initContainers[0] takes the node's port 9400",
        ),
        ({"port": 9400, "extraContainers": [OTHER | HOST_PORT]}, "set driver.port to another"),
        (NETWORK | {"port": 80}, "a port below 1024 needs a capability"),
        ({"port": 65536}, "driver/port"),
        ({"mountPropagation": "Bidirectional"}, "set driver.securityContext.privileged"),
        ({"extraVolumeMounts": [SHARED]}, "set driver.securityContext.privileged"),
        (
            PRIVILEGED | {"extraContainers": [OWN | {"volumeMounts": [SHARED]}]},
            "set driver.extraContainers[0].securityContext.privileged",
        ),
        ({"mountPropagation": "shared"}, "Bidirectional"),
        ({"extraContainers": [OWN | {"name": "driver"}]}, "has the name driver"),
        ({"initContainers": [OWN], "extraContainers": [OWN]}, "has the name own"),
        ({"extraContainers": [{"name": "a"}]}, "neither image nor command"),
        ({"initContainers": [{"image": "a"}]}, "'name'"),
        ({"extraRules": [{"resources": ["pods"], "verbs": ["get"]}]}, "'apiGroups'"),
    ],
)
def test_what_cannot_run_is_refused_with_the_fix(driver, message):
    with pytest.raises(ClusterError, match=re.escape(message)):
        rendered(driver)
