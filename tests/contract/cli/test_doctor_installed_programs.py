"""``dra doctor`` recognizes the operator and Cluster Autoscaler, on a server and in a snapshot."""

import contextlib
from datetime import UTC, datetime

import pytest
import yaml

from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.objects import builders
from dra_testing.programs import command_line
from testcluster import kubeconfig
from testcluster.repository import MANIFESTS

MANIFEST = MANIFESTS / "components/operator/deployment.yaml"
HOST = "host.dragoman.internal"
LONG_AGO = "2020-01-01T00:00:00.000000Z"


@pytest.fixture
def config(embedded_api, tmp_path, doctor_without_pause):
    return kubeconfig.write(tmp_path / "config", embedded_api.url)


def findings(config):
    return command_line.doctor(config).json()["findings"]


def install_operator(api, replicas=2, **container_lists):
    deployment = next(yaml.safe_load_all(MANIFEST.read_text()))
    deployment["metadata"]["namespace"] = "default"
    deployment["spec"]["replicas"] = replicas
    (container,) = deployment["spec"]["template"]["spec"]["containers"]
    for field, items in container_lists.items():
        container.setdefault(field, []).extend(items)
    api.ok("POST", "/apis/apps/v1/namespaces/default/deployments", deployment)


def create_lease(api, name="dragoman-operator", **spec):
    now = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S}.000000Z"
    spec = {"holderIdentity": "pod", "renewTime": now, "leaseDurationSeconds": 600, **spec}
    path = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
    api.ok("POST", path, {"metadata": {"name": name}, "spec": spec})


@pytest.mark.parametrize("lease", [{"holderIdentity": ""}, {"renewTime": LONG_AGO}, None])
@pytest.mark.slow(keep=1)
def test_an_installed_operator_without_a_leader(embedded_api, config, lease):
    if lease:
        create_lease(embedded_api, **lease)
    assert findings(config) == []
    install_operator(embedded_api, replicas=0)
    (finding,) = findings(config)
    assert (finding["code"], finding["severity"]) == ("operator-missing", "error")
    assert "kubectl -n default scale deployment dragoman-operator" in finding["fix"]
    assert command_line.dra("doctor", "--kubeconfig", config).status == 0, "it is just installed"


@pytest.mark.parametrize(
    "container",
    [
        {"args": ["--attach-only", "--lease-name=disks-attacher"]},
        {
            "args": ["--lease-name=disks-attacher"],
            "env": [{"name": "DRA_OPERATOR_ATTACH_ONLY", "value": "true"}],
        },
    ],
    ids=["flag", "variable"],
)
@pytest.mark.slow(keep=1)
def test_an_attacher_without_a_leader_is_not_called_the_operator(embedded_api, config, container):
    create_lease(embedded_api, "disks-attacher", renewTime=LONG_AGO)
    install_operator(embedded_api, **container)
    assert "the attacher has no leader" in command_line.doctor(config).out
    snapshot = command_line.dra("snapshot", "--kubeconfig", config).out
    saved = command_line.dra("doctor", "--min-age=0", "-f", "-", stdin=snapshot)
    assert "the attacher has no leader" in saved.out


@pytest.mark.slow
def test_a_slow_clock_is_named_as_a_cause_of_an_expired_lease(embedded_api, config):
    create_lease(embedded_api, renewTime=LONG_AGO)
    install_operator(embedded_api)
    (finding,) = findings(config)
    assert "the leader's clock" in finding["fix"]


@pytest.mark.parametrize(
    "container",
    [
        {"args": ["--lease-name", "other"]},
        {"args": ["--lease-name=$(NAME)"]},
        {"args": ["--no-leader-election"]},
        {"args": ["--config=/etc/operator.yaml"]},
        {"env": [{"name": "DRA_OPERATOR_LEASE_NAME", "value": "other"}]},
        {"env": [{"name": "DRA_OPERATOR_LEADER_ELECTION", "value": "false"}]},
        {"envFrom": [{"configMapRef": {"name": "settings"}}]},
    ],
)
@pytest.mark.slow(keep=1)
def test_an_old_lease_that_the_operator_may_not_use_is_ignored(embedded_api, config, container):
    create_lease(embedded_api, renewTime=LONG_AGO)
    create_lease(embedded_api, "other")
    install_operator(embedded_api, **container)
    assert findings(config) == []


@pytest.mark.parametrize("forbidden", ["/leases", "/deployments"])
@pytest.mark.slow
def test_no_leader_is_missed_without_permission(embedded_api, config, tmp_path, forbidden):
    create_lease(embedded_api, renewTime=LONG_AGO)
    install_operator(embedded_api)
    with contextlib.closing(FaultProxy(config, tmp_path)) as proxy:
        assert len(findings(proxy.kubeconfig)) == 1
        proxy.add(lambda call: call.path.endswith(forbidden), status=403)
        assert findings(proxy.kubeconfig) == []
        for command in ("doctor", "snapshot"):
            result = command_line.dra(command, "--kubeconfig", proxy.kubeconfig)
            assert "a stopped operator" not in result.err


@pytest.mark.parametrize(
    ("driver", "labels", "taint", "is_reported"),
    [
        (HOST, {"app": "cluster-autoscaler"}, "other", True),
        (HOST, {"app.kubernetes.io/name": "aws-cluster-autoscaler"}, "other", True),
        (HOST, {}, "ToBeDeletedByClusterAutoscaler", True),
        ("renamed.example.com", {}, "DeletionCandidateOfClusterAutoscaler", True),
        (HOST, {"k8s-app": "cluster-autoscaler-operator"}, "other", False),
        (HOST, {"app": "cluster-proportional-autoscaler"}, "karpenter.sh/disrupted", False),
        ("gpu.example.com", {"app": "cluster-autoscaler"}, "other", False),
    ],
)
@pytest.mark.slow(keep=1)
def test_host_slices_beside_cluster_autoscaler(
    *, embedded_api, config, driver, labels, taint, is_reported
):
    device = {"name": "fuse"}
    if driver != "gpu.example.com":
        device["attributes"] = {"set": {"string": "fuse"}, "port": {"string": ""}}
    for name, devices in (("n1", [device]), ("n2", [])):
        node = {"metadata": {"name": name}}
        node["spec"] = {"taints": [{"key": taint, "effect": "PreferNoSchedule"}]}
        node["status"] = {"conditions": [{"type": "Ready", "status": "True"}]}
        embedded_api.ok("POST", "/api/v1/nodes", node)
        published = builders.resource_slice(name, *devices, driver=driver)
        embedded_api.ok("POST", "/apis/resource.k8s.io/v1/resourceslices", published)
    pod = {"metadata": {"name": "scaler", "labels": labels}}
    pod["spec"] = {"containers": [{"name": "main", "image": "image"}]}
    embedded_api.ok("POST", "/api/v1/namespaces/default/pods", pod)

    result = command_line.doctor(config)

    assert result.status == 0
    codes = [finding["code"] for finding in result.json()["findings"]]
    assert codes == ["host-with-autoscaler"] * is_reported
    assert ("ResourceSlices on n1, n2" in result.out) is is_reported
    assert ("#remove-the-driver-from-nodes" in result.out) is is_reported
    assert "nodeSelector" not in result.out, "on its own, that change can stop all autoscaling"
