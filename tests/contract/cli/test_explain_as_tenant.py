"""``dra explain`` for users who may read only their namespace, and the page on teams."""

import contextlib
import json
import re

import pytest

from dra_core.cluster.snapshot import HEADER
from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.e2e import advice
from dra_testing.objects import builders
from dra_testing.objects.builders import GPU, request
from dra_testing.objects.small_clusters import event
from dra_testing.programs.command_line import dra, write
from testcluster.fixtures import running
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS
from testcluster.sandbox import SandboxCluster

pytestmark = [pytest.mark.control_plane, pytest.mark.any_cluster]

ROLE = "dragoman-device-viewer"
PROMISE = re.compile(
    r"\bfree\b|would fit|(?<!none of \d )devices? fits?\b|has devices for|do not block"
)
GROUP = "/apis/resource.k8s.io/v1"


def model(name):
    return builders.selectors(f"device.attributes['{GPU}'].model == '{name}'")


#: The request of each pod of team-a, and the cause that needs no other tenant's claims.
REQUESTS = {
    "taken": (request("r", selectors=model("small")), ""),
    "typo": (request("r", selectors=model("smal")), "no device matches the selectors"),
    "tainted": (request("r", selectors=model("broken")), "tainted"),
    "too-many": (request("r", count=4), "can never fit"),
    "unknown-class": (request("r", "gpu.exmaple.com"), "does not exist"),
}


def create_pod(cluster, namespace, name, wanted):
    scope = f"namespaces/{namespace}"
    cluster.api("POST", f"{GROUP}/{scope}/resourceclaims", builders.claim(name, wanted))
    spec = builders.pod_spec(builders.from_claim(name), tolerations=[{"operator": "Exists"}])
    spec["automountServiceAccountToken"] = False
    cluster.api("POST", f"/api/v1/{scope}/pods", builders.pod(name, spec))

    def is_decided():
        pod = cluster.api("GET", f"/api/v1/{scope}/pods/{name}")
        return pod["status"].get("conditions")

    wait_for(f"the scheduler has seen {name}", is_decided, 60)


@pytest.fixture(scope="module")
def lab(pytestconfig):
    with running(pytestconfig) as cluster:
        room = {"cpu": "4", "memory": "8Gi", "pods": "20"}
        cluster.api(
            "POST", "/api/v1/nodes", builders.node("n1") | {"status": {"allocatable": room}}
        )
        devices = [builders.device(f"gpu-{name}", {"model": name}) for name in ("small", "large")]
        taint = builders.taint(effect="NoSchedule")
        devices.append(builders.device("gpu-broken", {"model": "broken"}, taints=[taint]))
        cluster.api("POST", f"{GROUP}/resourceslices", builders.resource_slice("n1", *devices))
        cluster.api("POST", f"{GROUP}/deviceclasses", builders.device_class(GPU, GPU))
        for team in ("team-a", "team-b"):
            cluster.api("POST", "/api/v1/namespaces", {"metadata": {"name": team}})
            account = f"/api/v1/namespaces/{team}/serviceaccounts/default"
            wait_for(
                "its account", lambda path=account: cluster.client.call("GET", path).code == 200
            )
        create_pod(cluster, "team-b", "secret-project", request("r", selectors=model("small")))
        create_pod(cluster, "team-a", "placed", request("r", selectors=model("large")))
        for name, (wanted, _) in REQUESTS.items():
            create_pod(cluster, "team-a", name, wanted)
        yield cluster


@contextlib.contextmanager
def tenant(cluster, folder, *, has_role):
    """Yields the kubeconfig of a member of team-a. A sandbox has no RBAC, so a proxy refuses."""
    if not isinstance(cluster, SandboxCluster):
        group = "with-role" if has_role else "plain"
        cluster.apply(MANIFESTS / "components/operator/device-viewer.yaml")
        view, devices = advice.scripts("use/explain.md", "Permissions")[0].splitlines()
        for command in (view, devices)[: 1 + has_role]:
            advice.shell(cluster, command, GROUP=group, NAMESPACE="team-a")
        yield cluster.kubeconfig_for("jane", groups=[group])
        cluster.kubectl("delete", "rolebindings", "--all", "-n", "team-a")
        binding = f"device-viewer-{group}"
        cluster.kubectl("delete", "clusterrolebinding", binding, "--ignore-not-found")
        return
    allowed = "/version|/namespaces/team-a/"
    if has_role:
        allowed += "|resourceslices|deviceclasses|devicetaintrules|runtimeclasses|priorityclasses"
    with contextlib.closing(FaultProxy(cluster.kubeconfig, folder)) as proxy:
        proxy.add(lambda call: not re.search(allowed, call.path), status=403)
        yield proxy.kubeconfig


@contextlib.contextmanager
def viewer(cluster, folder):
    """Yields the kubeconfig of a user who has the role ``view`` in all namespaces."""
    if not isinstance(cluster, SandboxCluster):
        cluster.kubectl("create", "clusterrolebinding", "joe", "--clusterrole=view", "--user=joe")
        yield cluster.kubeconfig_for("joe")
        return
    with contextlib.closing(FaultProxy(cluster.kubeconfig, folder)) as proxy:
        proxy.add(lambda call: "/resourceslices" in call.path, status=403)
        yield proxy.kubeconfig


def explain(kubeconfig, *words):
    result = dra("explain", *words, "-n", "team-a", f"--kubeconfig={kubeconfig}")
    assert result.status == 0, result.err
    assert not PROMISE.search(result.out), result.out
    assert "secret-project" not in result.out
    return result.out


def test_with_the_role_it_names_the_causes_that_no_tenant_hides(lab, tmp_path):
    with tenant(lab, tmp_path, has_role=True) as kubeconfig:
        for name, (_, cause) in REQUESTS.items():
            text = explain(kubeconfig, name)
            assert cause in text.splitlines()[0]
            assert "the scheduler says: " in text
            assert "not checked: which devices other namespaces use" in text
        assert explain(kubeconfig, "taken").splitlines()[0] == "pod team-a/taken is pending"
        assert "5 pods wait" in explain(kubeconfig)
        assert "the scheduler says: " in explain(kubeconfig, "claim/taken")


def test_simulate_says_at_once_that_other_namespaces_may_have_the_devices(lab, tmp_path):
    wanted = builders.template(
        "t",
        request(
            "r",
            selectors=model("broken"),
            tolerations=[{"operator": "Exists", "effect": "NoSchedule"}],
        ),
    )
    spec = builders.pod_spec(builders.from_template("t"), tolerations=[{"operator": "Exists"}])
    new = write(tmp_path / "new.yaml", wanted, builders.pod("new", spec))
    with tenant(lab, tmp_path, has_role=True) as kubeconfig:
        result = dra("simulate", "-f", new, "-n", "team-a", f"--kubeconfig={kubeconfig}")
    assert "would run" in result.rows[0]
    assert "other namespaces may have the devices" in result.rows[0]
    assert result.status == 0


def test_without_the_role_it_says_what_the_namespace_shows(lab, tmp_path):
    with tenant(lab, tmp_path, has_role=False) as kubeconfig:
        for name in REQUESTS:
            text = explain(kubeconfig, name)
            assert text.splitlines()[0] == f"pod team-a/{name} is pending"
            assert "the scheduler says: " in text
            assert f"ask an administrator for the ClusterRole {ROLE}" in text
        assert "n1/gpu-large" in explain(kubeconfig, "placed")
        assert "5 pods wait" in explain(kubeconfig)
        missing = dra("explain", "absent", "-n", "team-a", f"--kubeconfig={kubeconfig}")
        assert "does not exist" in missing.err


def test_a_viewer_of_all_namespaces_needs_no_role_to_list_their_pods(lab, tmp_path):
    with viewer(lab, tmp_path) as kubeconfig:
        result = dra("explain", "-A", f"--kubeconfig={kubeconfig}")
    assert "5 pods wait" in result.out
    assert f"ask an administrator for the ClusterRole {ROLE}" in result.out


def test_a_tenant_who_asks_for_all_namespaces_is_told_the_wider_role(lab, tmp_path):
    with tenant(lab, tmp_path, has_role=True) as kubeconfig:
        result = dra("explain", "-A", f"--kubeconfig={kubeconfig}")
    assert result.status == 1
    assert "ask an administrator for the role dra-explain" in result.err


def explain_part(*items):
    """Explains the pod ml/p from the snapshot of a tenant."""
    spec = {"kinds": ["ResourceClaim", "ResourceSlice"], "minor": 37, "allClaims": False}
    header = HEADER | {"metadata": {"name": "snapshot"}, "spec": spec}
    items = [header, builders.device_class(GPU, GPU), *items]
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    return dra("explain", "ml/p", "-f", "-", stdin=text).out


def test_a_gated_pod_is_not_taken_to_fit():
    gated = builders.pod("p", builders.pod_spec(schedulingGates=[{"name": "a/b"}]))
    gated["metadata"]["namespace"] = "ml"
    assert "not checked: which devices other namespaces use" in explain_part(gated)


def test_the_cause_that_the_operator_has_reported_is_quoted_without_its_promise():
    pod = builders.pod("p", builders.pod_spec())
    pod["metadata"]["namespace"] = "ml"
    note = "1 of 9: in use by pod (in another namespace); would fit with count: 1 (tried)"
    devices = builders.resource_slice("n1", builders.device("gpu-0"))
    text = explain_part(devices, pod, event("Pod", "p", "DevicesUnavailable", note))
    assert "the operator has reported: 1 of 9: in use by pod (in another namespace)\n" in text


def test_the_scheduler_is_quoted_once():
    pod = builders.pod("p", builders.pod_spec())
    pod["metadata"]["namespace"] = "ml"
    pod["status"] = {"conditions": [{"type": "PodScheduled", "status": "False", "message": "full"}]}
    devices = builders.resource_slice("n1", builders.device("gpu-0"))
    assert explain_part(devices, pod).count("the scheduler says: full") == 1


def test_an_administrator_sees_the_holder(lab):
    result = dra("explain", "taken", "-n", "team-a", f"--kubeconfig={lab.kubeconfig}")
    assert "team-b/secret-project" in result.out
