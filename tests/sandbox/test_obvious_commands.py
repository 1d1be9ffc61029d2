"""The operator and a publisher without a node run in a sandbox without further settings."""

import re

import pytest

from dra_docs import sessions
from testcluster.polling import wait_for

pytestmark = pytest.mark.variation


def test_the_examples_of_the_help_run_in_the_shell_of_a_sandbox(short_path):
    with sessions.shell(short_path) as shell:
        publisher = re.search(r"dra-driver --no-node .*", shell.run("dra-driver --help")[1])[0]
        shell.run('eval "$(dra sandbox up)"')
        shell.run(f"{publisher} >driver.log 2>&1 &")
        shell.run("dra-operator >operator.log 2>&1 &")
        wait_for("the ports", lambda: "ports.example.com" in shell.run("dra devices")[1], 30)
        device = "/".join(shell.run("dra devices --no-headers")[1].split()[:3])
        assert "Done: 1 device drained" in shell.run(f"dra drain {device} --timeout=1m")[1]

        own = "DRA_OPERATOR_LEASE_NAMESPACE=mine"
        assert f"export {own}" in shell.run(f"{own} dra sandbox status")[1]
        assert "DRA_OPERATOR_LEASE_NAMESPACE" in shell.run("dra sandbox down")[1]


@pytest.mark.parametrize("namespace", ["default", "dragoman-system"])
def test_an_operator_in_a_test_leads_and_logs_its_attachers(dra_sandbox, namespace):
    dra_sandbox.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}})
    dra_sandbox.run("operator", "dra_operator", "--attacher=my.example.com=delay")
    dra_sandbox.wait("it has a Lease", lambda: dra_sandbox.objects("Lease", namespace), 20)
    (line,) = re.findall(".*attacher loaded.*", dra_sandbox.log("operator"))
    assert '"my.example.com"' in line
    assert '"delay"' in line
