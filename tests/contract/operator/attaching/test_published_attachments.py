"""The publisher of docs/reference/attacher-setups.md steers a scheduler to an attached device."""

import re
import sys

import pytest

from dra_sandbox.sandbox import Sandbox
from dra_testing.e2e.namespace import Namespace
from dra_testing.objects import builders, pods
from dra_testing.operator import attaching_processes, operator_process
from dra_testing.operator.attaching_processes import DRIVER, NODES, FabricProcess
from dra_testing.operator.operator_process import GROUP
from testcluster.fixtures import unique_name
from testcluster.polling import slowdown, wait_for
from testcluster.repository import MANIFESTS, REPOSITORY

pytestmark = [pytest.mark.control_plane, pytest.mark.timeout(900)]

PAGE = (REPOSITORY / "docs/reference/attacher-setups.md").read_text()


@pytest.fixture
def fabric(tmp_path):
    with FabricProcess(tmp_path / "fabric.log", "--latency=0.1", "--devices=1") as made:
        yield made


@pytest.fixture
def cluster(make_control_plane, fabric, tmp_path):
    cluster = make_control_plane(gates="none")
    operator_process.install(cluster)
    cluster.apply(MANIFESTS / "components/operator-attaching/rbac.yaml")
    source = re.search(r"```python\n(# shared_fabric.py\n.*?)```", PAGE, re.DOTALL)[1]
    (tmp_path / "shared_fabric.py").write_text(source)
    flags = re.search(r"dra-driver (--profile=shared_fabric.*)", PAGE)[1].split()
    publisher = ["env", f"PYTHONPATH={tmp_path}", sys.executable, "-m", "dra_driver", *flags]
    only_kubelets = {"without": ("scheduler", "controllers"), "kubeconfig": cluster.kubeconfig}
    with (
        Sandbox.start(unique_name(), nodes=NODES, **only_kubelets) as nodes,
        attaching_processes.operator(cluster, tmp_path / "log", {DRIVER: fabric}) as operator,
    ):
        for node in NODES:
            nodes.run_driver(node, "fabric", {"url": fabric.url})
        nodes.run_program("publisher", [*publisher, f"--option=url={fabric.url}"])
        operator.wait_ready()
        yield cluster


def deployment():
    """Each new pod prefers the empty node, so no rollout finishes by luck."""
    labels = {"app": "app"}
    spec = pods.sleeping_pod("app", {"c": {"resourceClaimTemplateName": "share"}}, {"a": ["c"]})[
        "spec"
    ]
    term = {"labelSelector": {"matchLabels": labels}, "topologyKey": "kubernetes.io/hostname"}
    preferred = [{"weight": 100, "podAffinityTerm": term}]
    spec["affinity"] = {
        "podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}
    }
    template = {"metadata": {"labels": labels}, "spec": spec}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "app"},
        "spec": {"selector": {"matchLabels": labels}, "template": template},
    }


def test_rolling_updates_finish_on_the_node_that_has_the_device(cluster, fabric):
    def published():
        slices = cluster.api("GET", f"{GROUP}/resourceslices")["items"]
        devices = [device for item in slices for device in item["spec"].get("devices", [])]
        return [device.get("nodeName", "all nodes") for device in devices]

    def wait_rolled_out():
        timeout = f"--timeout={60 * slowdown():.0f}s"
        cluster.kubectl("rollout", "status", "-n=shared", "deployment/app", timeout)

    wait_for("the free device is published", lambda: published() == ["all nodes"], 60)
    namespace = Namespace(cluster, "shared")
    share = builders.template("share", builders.request("r", DRIVER))
    namespace.apply(builders.device_class(DRIVER, DRIVER), share, deployment())
    wait_rolled_out()
    (attachment,) = fabric.attachments()
    wait_for("its node is published", lambda: published() == [attachment.node], 60)

    for revision in range(3):
        cluster.kubectl("set", "env", "-n=shared", "deployment/app", f"REVISION={revision}")
        wait_rolled_out()
        assert [item.id for item in fabric.attachments()] == [attachment.id]
        assert not cluster.kubectl("get", "devicetaintrules", "-o=name")

    namespace.delete("deployment", "app")
    wait_for("the device is free again", lambda: published() == ["all nodes"], 90)
