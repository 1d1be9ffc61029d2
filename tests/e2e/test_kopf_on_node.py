"""The page's way to run handlers in kind, with that cluster's values on the tests' one node."""

import pytest

from dra_docs import ROOT, sessions
from dra_testing.pods import Namespace, claim, pod, request
from testcluster import helm, installation
from testcluster.driver_image import ensure_driver_image
from testcluster.fixtures import running
from testcluster.installation import NAMESPACE
from testcluster.polling import wait_for

pytestmark = pytest.mark.node

PAGE = ROOT / "docs/build/kopf.md"
VALUES = f"--values={ROOT}/manifests/kind/values.yaml"
DEPLOYMENT = "deployment/dragoman-operator"


def operator_container(cluster):
    deployment = cluster.kubectl_json("-n", NAMESPACE, "get", DEPLOYMENT)
    return deployment["spec"]["template"]["spec"]["containers"][0]


def follow(cluster, shell, *sections):
    shell.run(f"export KUBECONFIG={cluster.kubeconfig}")
    for step in sessions.steps(PAGE):
        if step.section in sections:
            shell.follow(step)


@pytest.fixture
def cluster(pytestconfig):
    image = ensure_driver_image()
    controllers = "*,-device-taint-eviction-controller"
    with running(pytestconfig, node=True, controllers=controllers) as made:
        made.node.import_image(image)
        yield made


def test_the_handler_of_the_page_runs_in_the_operators_pods(cluster, tmp_path):
    with sessions.shell(tmp_path, {"kubectl": cluster.record.program("kubectl")}) as shell:
        helm.install(cluster, VALUES)
        installation.wait_ready(cluster)
        container = operator_container(cluster)
        for argument in container["args"]:
            flag, _, value = argument.removeprefix("--").partition("=")
            variable = f"DRA_OPERATOR_{flag.upper().replace('-', '_')}"
            assert f"{variable}, value: {value}}}" in PAGE.read_text().replace('"', "")

        follow(cluster, shell, "Write a handler", "Run it in kind")

        users = Namespace(cluster, "users")
        user = pod("user", {"gpu": {"resourceClaimName": "c"}}, {"a": ["gpu"]})
        users.apply(claim("c", request("gpu")), user)
        users.running("user", timeout=90.0)
        labels = wait_for("a label", lambda: users.get("resourceclaim", "c")["metadata"]["labels"])
        assert labels == {"team": "users"}
        taint = {"key": "example.com/bad", "effect": "NoExecute"}
        rule = {"metadata": {"name": "all"}, "spec": {"deviceSelector": {}, "taint": taint}}
        cluster.api("POST", "/apis/resource.k8s.io/v1/devicetaintrules", rule)
        wait_for("the pod is evicted", lambda: not users.get("pods")["items"], 90.0)

        selector = "--selector=app.kubernetes.io/name=dragoman-operator"
        logs = cluster.kubectl("-n", NAMESPACE, "logs", "--tail=-1", selector)
        assert logs.count("new claim c") == 1
        assert not [text for text in ("forbidden", "Traceback") if text in logs], logs

        follow(cluster, shell, "Take them out of kind")
        helm.install(cluster, VALUES)
        assert operator_container(cluster) == container
