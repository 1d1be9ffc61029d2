"""A pod on a real node with a device that is attached for it.

The operator attaches the device, and the driver confirms that it is present on the node. Both use
the permissions of their manifests.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from dra_testing.driver.slice_watcher import driver_kubeconfig
from dra_testing.e2e.namespace import Namespace
from dra_testing.objects.builders import device_class, request, template
from dra_testing.objects.pods import sleeping_pod
from dra_testing.operator import attaching_processes
from dra_testing.operator.attaching_processes import FabricProcess
from dra_testing.operator.operator_process import GROUP, Operator
from dra_testing.programs.program import Program
from testcluster.cluster import Cluster
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

pytestmark = pytest.mark.node

DRIVER = "fabric.example.com"
PUBLISHER = "dragoman-publisher"
_COMPONENTS = MANIFESTS / "components"


@pytest.fixture
def fabric(tmp_path: Path) -> Iterator[FabricProcess]:
    with FabricProcess(tmp_path / "fabric.log", "--latency=1", "--devices=3") as made:
        yield made


@pytest.fixture
def driver(cluster_node: Cluster, fabric: FabricProcess, tmp_path: Path) -> Iterator[Program]:
    node = cluster_node.require_node()
    credentials = driver_kubeconfig(cluster_node, node.name)
    permissions = _COMPONENTS / "driver-conditions" / "rbac.yaml"
    cluster_node.kubectl("apply", "-f", str(permissions))
    folder = _COMPONENTS / "cluster-publisher"
    publishing = [f"-f={folder / file}" for file in ("namespace.yaml", "rbac.yaml")]
    cluster_node.kubectl("apply", *publishing)
    account = cluster_node.service_account_kubeconfig(PUBLISHER, "dragoman-cluster-publisher")
    cluster_node.api("POST", f"{GROUP}/deviceclasses", device_class(DRIVER, DRIVER))
    both = ["--profile=fabric", f"--option=url={fabric.url}", "--option=confirm=yes"]
    made = Program(
        [
            *both,
            f"--node-name={node.name}",
            f"--kubeconfig={credentials}",
            f"--kubelet-root={node.kubelet_root}",
            f"--cdi-dir={node.cdi_dir}",
            "--option=local=1",
        ],
        tmp_path / "driver.log",
    )
    publisher = Program(
        [
            *both,
            "--no-node",
            f"--kubeconfig={account}",
            f"--lease-namespace={PUBLISHER}",
            "--lease-name=ports.example.com-publisher",
        ],
        tmp_path / "publisher.log",
    )
    made.wait_for("registered with the kubelet", timeout=30.0)
    yield made
    publisher.finish()
    made.finish()
    cluster_node.kubectl("delete", "deviceclass", DRIVER)
    cluster_node.kubectl("delete", "-f", str(permissions))
    cluster_node.kubectl("delete", *publishing)
    cluster_node.kubectl("delete", "resourceslices", "--all")


@pytest.fixture
def operator(cluster_node: Cluster, fabric: FabricProcess, tmp_path: Path) -> Iterator[Operator]:
    files = ["operator/namespace.yaml", "operator/rbac.yaml", "operator/admission.yaml"]
    files.append("operator-attaching/rbac.yaml")
    for file in files:
        cluster_node.kubectl("apply", "-f", str(_COMPONENTS / file))
    log = tmp_path / "operator.log"
    with attaching_processes.operator(cluster_node, log, {DRIVER: fabric}) as made:
        made.wait_ready()
        yield made
    for file in reversed(files):
        cluster_node.kubectl("delete", "-f", str(_COMPONENTS / file))


@pytest.fixture
def namespace(cluster_node: Cluster) -> Iterator[Namespace]:
    made = Namespace(cluster_node, "fabric-claims")
    yield made
    made.close()


def pools(cluster: Cluster) -> dict[str, list[str]]:
    """Names of devices by pool."""
    found: dict[str, list[str]] = {}
    for item in cluster.api("GET", f"{GROUP}/resourceslices")["items"]:
        spec: dict[str, Any] = item["spec"]
        if spec["driver"] == DRIVER:
            names = [device["name"] for device in spec.get("devices") or []]
            found.setdefault(spec["pool"]["name"], []).extend(names)
    return found


def test_a_device_is_attached_for_a_pod_and_detached_after_it(
    cluster_node: Cluster,
    fabric: FabricProcess,
    driver: Program,
    operator: Operator,
    namespace: Namespace,
) -> None:
    node = cluster_node.require_node().name
    published = {node: ["local-0"], "fabric": ["fab-0", "fab-1", "fab-2"]}
    wait_for("the pools are published", lambda: pools(cluster_node) == published)
    model = f"device.attributes['{DRIVER}'].model"
    wanted = {"cel": {"expression": f"has({model}) && {model} == 'SIM-FABRIC'"}}
    ask = request("dev", DRIVER, selectors=[wanted])
    namespace.apply(
        template("one", ask),
        sleeping_pod("p", {"dev": {"resourceClaimTemplateName": "one"}}, {"c": ["dev"]}),
    )
    (found,) = namespace.running("p", timeout=60.0)
    name = found["status"]["resourceClaimStatuses"][0]["resourceClaimName"]
    (device,) = namespace.allocated(name)
    assert fabric.attached() == {device: name}
    index = device.removeprefix("fab-")
    assert f"FABRIC_DEVICE_{index}={device}" in namespace.sh("p", "c", "env")
    status = namespace.get("resourceclaim", name)["status"]
    (entry,) = status["devices"]
    conditions = {c["type"]: (c["status"], c["reason"]) for c in entry["conditions"]}
    assert conditions == {
        f"{DRIVER}/Attached": ("True", "Attached"),
        f"{DRIVER}/NodeReady": ("True", "DeviceFound"),
    }
    assert pools(cluster_node) == published, "the node does not publish the attached device again"
    driver.wait_for("binding condition set")
    namespace.delete("pod", "p")
    wait_for("the device is detached", lambda: not fabric.attachments(), timeout=40.0)
    assert pools(cluster_node) == published
