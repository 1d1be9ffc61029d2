"""``dra doctor`` with the chart on a real node: a wrong CDI directory, and no operator."""

import pytest

from dra_testing.e2e.namespace import Namespace
from dra_testing.objects.builders import claim, request
from dra_testing.objects.pods import sleeping_pod
from dra_testing.programs import command_line
from testcluster import helm
from testcluster.installation import NAMESPACE
from testcluster.polling import wait_for

pytestmark = pytest.mark.node


def test_doctor_finds_a_wrong_cdi_directory_and_an_operator_that_is_scaled_down(cluster):
    def errors():
        findings = command_line.doctor(cluster.kubeconfig).json()["findings"]
        return {item["code"]: item["fix"] for item in findings if item["severity"] == "error"}

    helm.install(cluster, "--wait", f"--set=driver.cdiDir={cluster.run}/unread")
    wait_for("no errors", lambda: not errors(), 60.0)

    user = sleeping_pod("user", {"c": {"resourceClaimName": "c"}}, {"a": ["c"]})
    Namespace(cluster, "users").apply(claim("c", request("fuse", "host-fuse")), user)
    fix = wait_for("the runtime's error", lambda: errors().get("cdi-ignored"), 120.0)
    assert "driver.cdiDir" in fix

    cluster.kubectl("scale", "-n", NAMESPACE, "deployment/dragoman-operator", "--replicas=0")
    fix = wait_for("no leader", lambda: errors().get("operator-missing"), 120.0)
    cluster.kubectl(*fix.partition("kubectl ")[2].split())
    wait_for("a leader", lambda: "operator-missing" not in errors(), 120.0)
