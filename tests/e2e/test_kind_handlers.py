"""Helm installs, changes and removes a user's kopf handlers, and the operator evicts throughout."""

import json

import pytest

from dra_docs import sessions
from dra_testing.e2e import kind_machine
from dra_testing.e2e.namespace import Namespace
from dra_testing.objects.builders import claim, request, taint, taint_rule
from dra_testing.objects.pods import sleeping_pod
from dra_testing.operator.kopf_replica import HANDLER
from testcluster import helm
from testcluster.installation import NAMESPACE
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY

pytestmark = [pytest.mark.node, pytest.mark.timeout(2400)]

SELECTOR = "--selector=app.kubernetes.io/name=dragoman-operator"
WITH_CLIENT = """
import kopf
from kubernetes import client

@kopf.on.create("resource.k8s.io", "v1", "resourceclaims")
def note(name, namespace, **_):
    client.CoreV1Api().create_namespaced_config_map(namespace, {"metadata": {"name": name}})
    return {"noted": True}

@kopf.on.delete("resource.k8s.io", "v1", "resourceclaims")
def needs_a_finalizer(**_): ...
"""


@pytest.fixture
def cluster():
    with kind_machine.running() as machine:
        machine.run("make", "kind-up")
        yield machine


def follow(cluster, section, file):
    steps = sessions.steps(REPOSITORY / "docs/build/kopf.md")
    commands = "\n".join(step.command for step in steps if step.section == section)
    cluster.run("bash", "-ec", commands.replace("my_handlers.py", str(file)))


def operators(cluster):
    """The status of the container of each pod, the oldest first."""
    order = "--sort-by=.metadata.creationTimestamp"
    pods = cluster.kubectl_json("-n", NAMESPACE, "get", "pods", SELECTOR, order)["items"]
    return {item["metadata"]["name"]: item["status"]["containerStatuses"][0] for item in pods}


def check_eviction(cluster, users, name):
    user = sleeping_pod(name, {"gpu": {"resourceClaimName": name}}, {"a": ["gpu"]})
    user["spec"]["containers"][0]["image"] = "busybox:1.37"
    users.apply(claim(name, request("gpu")), user)
    users.running(name, timeout=180.0)
    rule = taint_rule(name, {"driver": "gpu.example.com"}, taint("example.com/bad"))
    cluster.kubectl("create", "-f-", input=json.dumps(rule))
    wait_for(f"the pod {name} is evicted", lambda: not users.get("pods")["items"], 120.0)
    cluster.kubectl("delete", "devicetaintrule", name)


def test_handlers_are_installed_edited_broken_upgraded_and_removed(cluster, tmp_path):
    users = Namespace(cluster, "users")
    file = tmp_path / "my_handlers.py"

    def upgrade(source, *flags):
        file.write_text(source)
        handlers = f"--set-file=operator.handlers={file}"
        cluster.helm("upgrade", "dragoman", helm.CHART, "--reuse-values", handlers, *flags)

    def check_handlers_and_eviction(name):
        check_eviction(cluster, users, name)
        cluster.kubectl("-n", "users", "wait", "--for=create", f"configmap/{name}", "--timeout=2m")

    file.write_text(HANDLER)
    follow(cluster, "Install it with Helm", file)
    check_eviction(cluster, users, "installed")

    rules = [{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["create"]}]
    values = f"--set-json=operator.extraRules={json.dumps(rules)}", "--set=operator.replicas=1"
    upgrade(WITH_CLIENT, *values, "--wait")
    wait_for("one replica", lambda: len(operators(cluster)) == 1, 120.0)
    check_handlers_and_eviction("edited")
    logs = cluster.kubectl("-n", NAMESPACE, "logs", "--tail=-1", SELECTOR)
    assert not [text for text in ("forbidden", '"error"') if text in logs], logs

    (old,) = operators(cluster)
    upgrade("import kopf\ndef (")

    def all_logs():
        return cluster.kubectl("-n", NAMESPACE, "logs", SELECTOR, check=False)

    wait_for("the new pod says why", lambda: "cannot be loaded: SyntaxError" in all_logs(), 120.0)
    cluster.kubectl("-n", NAMESPACE, "exec", old, "--", "sh", "-c", "kill 1")
    wait_for("the old container restarts", lambda: operators(cluster)[old]["restartCount"], 120.0)
    check_handlers_and_eviction("broken")

    upgrade(WITH_CLIENT + "# mended\n")
    cluster.run("make", "kind-up")
    wait_for("the old pod is gone", lambda: old not in operators(cluster), 120.0)
    check_handlers_and_eviction("upgraded")

    finalizers = "get", "resourceclaims", "-A", "-o=jsonpath={..finalizers}"
    assert "kopf" in cluster.kubectl(*finalizers)
    follow(cluster, "Remove it", file)
    check_eviction(cluster, users, "removed")
    assert "kopf" not in cluster.kubectl(*finalizers)
