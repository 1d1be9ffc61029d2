"""``dra doctor`` names a guard or a request for a reboot that no operator will remove."""

import json
import shlex

import pytest

from dra_core.repair import repair_policy
from dra_testing.operator.drain_commands import DrainCommands

PODS = "/api/v1/namespaces/default/pods"
REPAIR = "--repair-namespace=default"


@pytest.fixture
def cluster(embedded_api, tmp_path):
    """A reset runs beside its guard, on a node that asks for a reboot."""
    made = DrainCommands(embedded_api, tmp_path)
    embedded_api.ok("POST", "/api/v1/nodes", {"metadata": {"name": "n1"}})
    condition = {"type": "DeviceNeedsReboot", "status": "True", "message": "lost"}
    embedded_api.ok("PATCH", "/api/v1/nodes/n1/status", {"status": {"conditions": [condition]}})
    for name, role in (("repair-1-guard", "guard"), ("repair-1-fix-1", "repair")):
        labels = {"dragoman.internal/role": role, "dragoman.internal/repair": "repair-1"}
        spec = {"nodeName": "n1", "containers": [{"name": "c", "image": "c"}]}
        embedded_api.ok("POST", PODS, {"metadata": {"name": name, "labels": labels}, "spec": spec})
    policy = {
        **repair_policy.KIND,
        "metadata": {"name": "p"},
        "spec": {"when": {"unhealthy": True}},
    }
    embedded_api.ok("POST", repair_policy.PATH, policy)
    repair = {"driver": "d", "pool": "n1", "device": "gpu-0", "maintenance": "repair-1"}
    repair |= {"phase": "Repairing", "since": "2020-01-01T00:00:00Z", "fault": "f", "podUID": "u"}
    embedded_api.ok("PATCH", f"{repair_policy.PATH}/p/status", {"status": {"repairs": [repair]}})
    return made


def install(cluster, *flags, replicas=1):
    container = {"name": "c", "image": "c", "command": ["dra-operator"], "args": list(flags)}
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [container]}}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"a": "b"}}, "template": template}
    body = {"metadata": {"name": "operator"}, "spec": spec}
    cluster.api.ok("POST", "/apis/apps/v1/namespaces/default/deployments", body)


def advice(cluster, code):
    findings = cluster.dra("doctor --min-age=0s -o json").json()["findings"]
    return " ".join(item["fix"] for item in findings if item["code"] == code)


OPERATORS = {
    "repairs and reboots": ((REPAIR, "--request-reboots"), 1, set()),
    "reboots are off": ((REPAIR,), 1, {"request"}),
    "repair is off": (("--no-leader-election",), 1, {"guard", "request"}),
    "scaled to 0": ((REPAIR, "--request-reboots"), 0, {"guard", "request"}),
    "settings in a file": (("--config=/etc/operator.yaml",), 1, set()),
}


@pytest.mark.parametrize(("flags", "replicas", "left"), OPERATORS.values(), ids=OPERATORS)
def test_only_what_the_operator_will_not_remove_gets_a_command(cluster, flags, replicas, left):
    install(cluster, *flags, replicas=replicas)
    assert ("kubectl delete pod" in advice(cluster, "guard-abandoned")) == ("guard" in left)
    assert ("kubectl patch node" in advice(cluster, "needs-reboot")) == ("request" in left)


def test_after_an_uninstall_the_guard_is_named_once_its_reset_has_ended(cluster):
    assert advice(cluster, "guard-abandoned") == ""
    cluster.api.ok("PATCH", f"{PODS}/repair-1-fix-1/status", {"status": {"phase": "Succeeded"}})
    assert advice(cluster, "guard-abandoned").endswith("delete pod -n default repair-1-guard")


def test_an_attacher_is_not_taken_for_an_operator_without_repair(cluster):
    install(cluster, "--attach-only", "--lease-name=disks-attacher")
    assert advice(cluster, "guard-abandoned") == "", "the reset still runs"


def test_after_an_uninstall_the_request_is_named_with_its_patch(cluster):
    command = shlex.split(advice(cluster, "needs-reboot").partition("kubectl ")[2])
    assert command[:-1] == ["patch", "node", "n1", "--subresource=status", "-p"]
    (condition,) = json.loads(command[-1])["status"]["conditions"]
    assert condition == {"type": "DeviceNeedsReboot", "$patch": "delete"}
