"""Claims get their conditions and device data, whichever client has encoded their parameters.

Driver and operator are processes with the accounts and the admission policies of the chart.
"""

import contextlib
import json
import re

import kubernetes
import pytest
import yaml

from dra_testing.driver.node_folders import GPU, VENDOR, VENDOR_PROGRAM
from dra_testing.objects import builders, pods
from dra_testing.operator.operator_process import GROUP, Operator
from dra_testing.programs.command_line import dra
from dra_testing.programs.program import Program
from testcluster import helm
from testcluster.errors import ApiError
from testcluster.fixtures import running
from testcluster.installation import NAMESPACE
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY

pytestmark = pytest.mark.node

OTHER = "other.example.com"
CLAIMS = f"{GROUP}/namespaces/default/resourceclaims"
CONFIG = [{"opaque": {"driver": GPU, "parameters": {"sharing": {"strategy": "TimeSlicing"}}}}]
VALUES = {
    "driver": {"profile": "gpu", "allowDeviceStatus": True},
    "operator": {"attachers": {GPU: {"name": "delay"}}},
}


def rights(cluster):
    """What the chart installs, without its programs."""
    rendered = helm.run(
        cluster, "template", "dragoman", helm.CHART, helm.BUILT_IN_SETS, values=VALUES
    )
    items = filter(None, yaml.safe_load_all(rendered))
    return [item for item in items if re.search("Account|Role|Admission", item["kind"])]


def apply(cluster, *items):
    body = {"apiVersion": "v1", "kind": "List", "items": items}
    cluster.kubectl("apply", "-f", "-", input=json.dumps(body))


def on_node(cluster, credentials):
    node = cluster.require_node()
    return [
        f"--node-name={node.name}",
        f"--kubeconfig={credentials}",
        f"--kubelet-root={node.kubelet_root}",
        f"--cdi-dir={node.cdi_dir}",
    ]


@pytest.fixture(scope="module")
def cluster(pytestconfig, tmp_path_factory):
    logs = tmp_path_factory.mktemp("logs")
    with running(pytestconfig, node=True) as made:
        made.kubectl("create", "namespace", NAMESPACE)
        apply(made, *rights(made), *(builders.device_class(name, name) for name in (GPU, OTHER)))
        account = made.service_account_kubeconfig(NAMESPACE, "dragoman-driver", node=made.node.name)
        options = ("count=16", "binding-condition=Ready", "status=yes")
        ours = [*on_node(made, account), *(f"--option={option}" for option in options)]
        other = [*on_node(made, made.kubeconfig), f"--driver-name={OTHER}"]
        with Program(ours, logs / "ours"), Program(other, logs / "other"):
            yield made


@contextlib.contextmanager
def attaching(cluster, folder):
    account = cluster.service_account_kubeconfig(NAMESPACE, "dragoman-operator")
    flags = ("--no-leader-election", "--mode=observe", f"--attacher={GPU}=delay")
    with Operator(cluster, folder / "operator.log", *flags, account=account) as operator:
        yield operator


@pytest.fixture
def python_client(cluster):
    with kubernetes.config.new_client_from_config(str(cluster.kubeconfig)) as client:
        yield kubernetes.client.ResourceV1Api(client)


def claim(name, *classes, config=CONFIG):
    made = builders.claim(
        name, *(builders.request(f"r{n}", c) for n, c in enumerate(classes or [GPU]))
    )
    made["spec"]["devices"]["config"] = config
    return made


def start_pod(cluster, name, source="resourceClaimName"):
    apply(cluster, pods.sleeping_pod(name, {"c": {source: name}}, {"app": ["c"]}))


def claim_of(cluster, pod):
    status = cluster.api("GET", f"/api/v1/namespaces/default/pods/{pod}")["status"]
    names = [item["resourceClaimName"] for item in status.get("resourceClaimStatuses", ())]
    return cluster.api("GET", f"{CLAIMS}/{names[0] if names else pod}")


def entry(cluster, pod, driver=GPU):
    entries = claim_of(cluster, pod)["status"]["devices"]
    return {item["driver"]: item for item in entries}[driver]


def runs(cluster, pod):
    found = cluster.api("GET", f"/api/v1/namespaces/default/pods/{pod}")
    return found["status"]["phase"] == "Running"


def accepts_patches(cluster, pod):
    name = claim_of(cluster, pod)["metadata"]["name"]
    try:
        cluster.api("PATCH", f"{CLAIMS}/{name}/status?dryRun=All", {"status": {}})
    except ApiError as error:
        if "status.allocation" not in str(error):
            raise
        return False
    return True


def add_unsorted_data(cluster, pod):
    """As a driver in Go does with a struct. Like the Python client, ``api`` writes spaces."""
    found = wait_for("it is allocated", lambda: (c := claim_of(cluster, pod))["status"] and c)
    result = found["status"]["allocation"]["devices"]["results"][1]
    key = {name: result[name] for name in ("driver", "pool", "device")}
    found["status"]["devices"] = [key | {"data": {"z": 1, "a": "<b>"}}]
    cluster.api("PUT", f"{CLAIMS}/{pod}/status", found)


def test_conditions_and_data_reach_the_claims_of_all_clients(cluster, python_client, tmp_path):
    python_client.create_namespaced_resource_claim("default", claim("python"))
    python_client.create_namespaced_resource_claim("default", claim("python-beside", GPU, OTHER))
    template = builders.template("template") | {"spec": {"spec": claim("")["spec"]}}
    python_client.create_namespaced_resource_claim_template("default", template)
    with_config = builders.device_class("with-config", GPU)
    with_config["spec"]["config"] = CONFIG
    python_client.create_device_class(with_config)
    cluster.api("POST", CLAIMS, json.dumps(claim("pretty"), indent=2).encode())
    apply(cluster, claim("kubectl"), claim("of-class", "with-config", config=[]))
    apply(cluster, claim("beside", GPU, OTHER, config=[]))
    (tmp_path / "templates").mkdir()
    (tmp_path / "templates/claim.yaml").write_text(yaml.safe_dump(claim("helm")))
    (tmp_path / "Chart.yaml").write_text("{apiVersion: v2, name: app, version: 1.0.0}")
    helm.run(cluster, "install", "app", str(tmp_path), "--namespace=default")
    refusing = ["python", "python-beside", "pretty", "of-class", "template"]
    names = [*refusing, "beside", "kubectl", "helm"]
    for name in names:
        start_pod(cluster, name, f"resourceClaim{'Template' * (name == 'template')}Name")
    shared = ["beside", "python-beside"]
    for name in shared:
        add_unsorted_data(cluster, name)

    with attaching(cluster, tmp_path) as operator:
        for name in names:
            wait_for(f"pod {name} runs", lambda n=name: runs(cluster, n), 90, forgiving=(ApiError,))
            wait_for(f"the data of {name}", lambda n=name: entry(cluster, n)["data"], 60)
            (condition,) = entry(cluster, name)["conditions"]
            assert (condition["type"], condition["status"]) == ("Ready", "True")
        assert not [r for r in operator.records() if r.get("level") == "error"]

    assert [name for name in names if not accepts_patches(cluster, name)] == refusing
    for name in shared:
        assert list(entry(cluster, name, OTHER)["data"].items()) == [("z", 1), ("a", "<b>")]
    assert not cluster.api("GET", f"{GROUP}/devicetaintrules")["items"]
    reasons = cluster.kubectl("get", "events", "-ojsonpath={..reason}")
    assert not re.search("DeviceStatusFailed|DeviceCondition", reasons)


def test_without_the_right_to_update_the_event_and_explain_name_it(
    cluster, python_client, tmp_path
):
    def explained(*subject):
        return " ".join(dra("explain", *subject, f"--kubeconfig={cluster.kubeconfig}").out.split())

    def grant_update(*programs):
        roles = [item for item in rights(cluster) if item["kind"] == "ClusterRole"]
        for role in roles:
            for rule in role["rules"] if role["metadata"]["name"] not in programs else ():
                if any(name.startswith("resourceclaims/") for name in rule.get("resources", ())):
                    rule["verbs"] = [verb for verb in rule["verbs"] if "update" not in verb]
        apply(cluster, *roles)

    grant_update()
    python_client.create_namespaced_resource_claim("default", claim("refused"))
    apply(cluster, claim("as-before"))
    with attaching(cluster, tmp_path):
        start_pod(cluster, "refused")
        start_pod(cluster, "as-before")
        wait_for("other claims work", lambda: entry(cluster, "as-before")["data"], 90)
        wait_for("the Event", lambda: "Event DeviceConditionRefused" in explained("refused"), 60)
        assert "opaque parameters" in explained("refused")
        assert "arbitrary-node:update on resourceclaims/driver" in explained("refused")

        grant_update("dragoman-operator")
        wait_for("the pod runs", lambda: runs(cluster, "refused"), 90)
    subject = "claim/refused"
    wait_for("the Event", lambda: "associated-node:update" in explained(subject), 60)
    assert "allowDeviceStatus" not in explained(subject)

    grant_update("dragoman-operator", "dragoman-driver")
    wait_for("the data", lambda: entry(cluster, "refused")["data"], 90)
    assert "Event" not in explained(subject)


def test_the_policy_of_the_manual_normalizes_parameters(cluster, python_client):
    page = (REPOSITORY / "docs/operate/troubleshooting.md").read_text()
    policy = re.search(r"(?s)```yaml\n(# normalize-parameters.yaml.*?)```", page)[1]

    def accepts_a_label(name):
        python_client.create_namespaced_resource_claim("default", claim(name))
        try:
            return bool(
                cluster.api("PATCH", f"{CLAIMS}/{name}", {"metadata": {"labels": {"a": ""}}})
            )
        except ApiError:
            return False
        finally:
            cluster.api("DELETE", f"{CLAIMS}/{name}")

    assert not accepts_a_label("before")
    cluster.kubectl("apply", "-f", "-", input=policy)
    try:
        wait_for("the policy is in force", lambda: accepts_a_label("after"))
        with_config = builders.device_class("normalized", GPU)
        with_config["spec"]["config"] = CONFIG
        python_client.create_device_class(with_config)
        template = builders.template("normalized")
        template["spec"] = {"spec": claim("", "normalized")["spec"]}
        python_client.create_namespaced_resource_claim_template("default", template)
        start_pod(cluster, "normalized", "resourceClaimTemplateName")
        wait_for(
            "it is allocated",
            lambda: claim_of(cluster, "normalized")["status"]["allocation"],
            forgiving=(ApiError,),
        )
        assert accepts_patches(cluster, "normalized")
    finally:
        cluster.kubectl("delete", "-f", "-", input=policy)


def test_an_upgrade_during_a_long_prepare_does_not_delay_the_pod(cluster, start_driver, tmp_path):
    program = """
import time
from dra_driver import api
from dra_testing.sample_drivers.vendor_driver import VendorDriver

class Slow(VendorDriver):
    def prepare(self, claim, results):
        edits = super().prepare(claim, results)
        time.sleep(15)
        return edits

raise SystemExit(api.main(profiles={"vendor": Slow}))
"""

    def start(pod):
        flags = (*on_node(cluster, cluster.kubeconfig), f"--option=folder={tmp_path}")
        options = VENDOR_PROGRAM | {"program": (VENDOR_PROGRAM["program"][0], "-c", program)}
        driver = start_driver(*flags, "--profile=vendor", f"--pod-uid={pod}", **options)
        driver.wait_for("registered with the kubelet", timeout=60)
        return driver

    old = start("old")
    apply(cluster, builders.device_class(VENDOR, VENDOR), claim("slow", VENDOR, config=[]))
    start_pod(cluster, "slow")
    wait_for("prepare runs", (tmp_path / "calls").exists, 120)
    old.process.terminate()
    start("new")

    assert old.process.wait(60) == 0
    wait_for("the pod runs", lambda: runs(cluster, "slow"), 60)
    assert [line.split()[0] for line in (tmp_path / "calls").read_text().splitlines()] == [
        "prepare"
    ]
    about_pod = ("--field-selector=involvedObject.name=slow", "-ojsonpath={..message}")
    assert not re.search("rpc error|not registered", cluster.kubectl("get", "events", *about_pod))
