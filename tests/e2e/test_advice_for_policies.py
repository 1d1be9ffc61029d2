"""Follows the installation page's advice for a policy that demands a label on every object."""

import re

import pytest
import yaml

from dra_core.repair.repair_policy import KIND
from dra_testing.e2e import advice
from dra_testing.e2e.advice import TIMEOUT, healthy_pod, shell
from dra_testing.objects.builders import claim, request
from dra_testing.objects.pods import IMAGE
from testcluster import helm
from testcluster.polling import wait_for

pytestmark = [pytest.mark.node, pytest.mark.timeout(600)]

ADMISSION = "/apis/admissionregistration.k8s.io/v1"
CONTAINER = {"name": "main", "image": IMAGE, "command": ["true"]}


def demand_labels(cluster, exemptions):
    rule = {
        "apiGroups": ["resource.k8s.io", "dragoman.internal"],
        "apiVersions": ["*"],
        "operations": ["CREATE", "UPDATE"],
        "resources": ["*"],
    }
    spec = {
        "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": "object.metadata.?labels.?owner.hasValue()"}],
    }
    named = {"metadata": {"name": "owner"}}
    policy = named | {"spec": spec | exemptions}
    binding = named | {"spec": {"policyName": "owner", "validationActions": ["Deny"]}}
    cluster.api("POST", f"{ADMISSION}/validatingadmissionpolicies", policy)
    cluster.api("POST", f"{ADMISSION}/validatingadmissionpolicybindings", binding)
    update = "kubectl annotate deviceclass gpu.example.com a=b --dry-run=server 2>&1 || true"
    wait_for("the policy is in force", lambda: "denied" in shell(cluster, update), TIMEOUT)


def add_repair_policy(cluster):
    template = {"metadata": {"name": "ok"}, "template": {"spec": {"containers": [CONTAINER]}}}
    cluster.api("POST", "/api/v1/namespaces/dragoman-repair/podtemplates", template)
    spec = {
        "when": {"unhealthy": True},
        "repair": {"template": "ok"},
        "test": {"template": "ok", "deviceClassName": "gpu.example.com", "timeout": "60s"},
    }
    policy = {**KIND, "metadata": {"name": "gpus"}, "spec": spec}
    cluster.api("POST", f"/apis/{KIND['apiVersion']}/devicerepairpolicies", policy)


def run_pod_with_extended_resource(cluster):
    limits = {"deviceclass.resource.kubernetes.io/gpu.example.com": 1}
    spec = {"restartPolicy": "Never", "containers": [CONTAINER | {"resources": {"limits": limits}}]}
    pod = {"metadata": {"name": "extended"}, "spec": spec}
    cluster.api("POST", "/api/v1/namespaces/default/pods", pod)
    cluster.kubectl("wait", "pod/extended", "--for=jsonpath={.status.phase}=Succeeded")


def test_repairs_and_extended_resources_work_with_the_exemptions(cluster):
    text = advice.section("start/install-variants.md", "Network and admission policies")
    exemptions = yaml.safe_load(re.search(r"(?s)```yaml\n(.*?)```", text)[1])
    operator = {"replicas": 1, "repair": {"enabled": True}}
    helm.install(cluster, "--wait", driver={"profile": "gpu"}, operator=operator)
    add_repair_policy(cluster)
    labelled = claim("healthy", request("gpu"))
    labelled["metadata"]["labels"] = {"owner": "team"}

    with healthy_pod(cluster, labelled):
        demand_labels(cluster, exemptions)

        run_pod_with_extended_resource(cluster)
        assert "Returned" in shell(cluster, "dra repair start gpu-7")
