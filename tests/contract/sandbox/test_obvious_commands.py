"""The operator and a publisher without a node run in a sandbox without further settings."""

import re

import pytest

from dra_core.errors import ApiNotFound
from dra_docs import sessions
from dra_operator.process import lease_namespace
from dra_service.kube.client import ApiClient
from testcluster import kubeconfig as kubeconfigs
from testcluster.polling import wait_for

pytestmark = pytest.mark.slow


def test_the_examples_of_the_help_run_in_the_shell_of_a_sandbox(short_path):
    with sessions.shell(short_path) as shell:
        publisher = re.search(r"dra-driver --no-node .*", shell.run("dra-driver --help")[1])[0]
        shell.run('eval "$(dra sandbox up)"')
        shell.run(f"{publisher} >driver.log 2>&1 &")
        shell.run("dra-operator >operator.log 2>&1 &")
        wait_for("the ports", lambda: "ports.example.com" in shell.run("dra devices")[1], 30)
        device = "/".join(shell.run("dra devices --no-headers")[1].split()[:3])
        assert "Done: 1 device drained" in shell.run(f"dra drain {device} --timeout=1m")[1]


@pytest.mark.parametrize(
    ("namespace", "settings"), [("dragoman-system", "{}"), ("mine", "lease-namespace: mine")]
)
def test_a_script_finds_the_lease_in_the_namespace_that_it_creates(short_path, namespace, settings):
    with sessions.shell(short_path) as shell:
        shell.run('eval "$(dra sandbox up)"')
        kubeconfig = short_path / shell.run("echo $KUBECONFIG")[1].strip()
        api = ApiClient.connect(kubeconfig, "test")
        api.request("POST", "/api/v1/namespaces", {}, {"metadata": {"name": namespace}})
        shell.run(f"echo '{settings}' >settings.yaml")
        shell.run("dra-operator --config settings.yaml >operator.log 2>&1 &")
        path = "/apis/coordination.k8s.io/v1/leases"
        query = {"fieldSelector": "metadata.name=dragoman-operator"}
        (lease,) = wait_for("the Lease", lambda: api.request("GET", path, query)["items"], 30)
        assert lease["metadata"]["namespace"] == namespace


def test_the_lease_moves_only_in_a_sandbox_and_only_from_the_usual_namespace(dra_sandbox, tmp_path):
    api = ApiClient.connect(dra_sandbox.kubeconfig, "test")
    assert lease_namespace.choose(api, "dragoman-system") == "default"
    assert lease_namespace.choose(api, "mine") == "mine"
    other = ApiClient.connect(kubeconfigs.write(tmp_path / "config", api.url), "test")
    assert lease_namespace.choose(other, "dragoman-system") == "dragoman-system"


def test_an_operator_in_a_test_leads_and_logs_its_attachers(dra_sandbox):
    dra_sandbox.run("operator", "dra_operator", "--attacher=my.example.com=delay")
    dra_sandbox.wait("it has a Lease", lambda: dra_sandbox.objects("Lease", "default"), 20)
    with pytest.raises(ApiNotFound):
        dra_sandbox.get("Namespace", "dragoman-system")
    (line,) = re.findall(".*attacher loaded.*", dra_sandbox.log("operator"))
    assert '"my.example.com"' in line
    assert '"delay"' in line
