"""The driver as it is shipped: image, DaemonSet, permissions, admission policy.

It has its own node, without objects of other tests.
"""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from dra_testing.driver.slice_watcher import Watcher
from dra_testing.e2e.namespace import Namespace
from dra_testing.objects.builders import claim, request
from dra_testing.objects.pods import sleeping_pod
from testcluster import installation
from testcluster.cluster import Cluster
from testcluster.driver_image import ensure_driver_image
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

pytestmark = pytest.mark.node

GPUS = tuple(f"gpu-{i}" for i in range(8))


class Installed:
    """The installed driver."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.node = cluster.require_node()

    def driver_pods(self) -> list[dict[str, Any]]:
        """Driver pods that are not being deleted."""
        found = self.cluster.kubectl_json("-n", installation.NAMESPACE, "get", "pods")["items"]
        return [p for p in found if "deletionTimestamp" not in p["metadata"]]

    def ready_pod(self) -> str:
        """UID of the one driver pod, once it is ready."""

        def probe() -> str:
            (found,) = self.driver_pods()
            (status,) = found["status"]["containerStatuses"]
            assert status["ready"], status
            uid: str = found["metadata"]["uid"]
            return uid

        return wait_for("one driver pod is ready", probe, 60.0, forgiving=(ValueError,))

    def logs(self) -> str:
        return self.cluster.kubectl(
            "-n", installation.NAMESPACE, "logs", f"ds/{installation.DAEMONSET}"
        )

    def cdi_files(self) -> list[Path]:
        return sorted(Path(self.node.cdi_dir).iterdir())

    def sockets(self) -> list[str]:
        root = Path(self.node.kubelet_root)
        return sorted(p.name for p in root.glob("plugins*/**/*") if p.is_socket())

    def slices(self) -> dict[str, str]:
        items = self.cluster.kubectl_json("get", "resourceslices")["items"]
        return {i["metadata"]["name"]: i["metadata"]["uid"] for i in items}


@pytest.fixture(scope="module")
def installed(cluster_node: Cluster) -> Iterator[Installed]:
    made = Installed(cluster_node)
    made.node.import_image(ensure_driver_image())
    installation.apply(cluster_node)
    installation.wait_ready(cluster_node)
    yield made
    installation.delete(cluster_node)
    cluster_node.kubectl("delete", "resourceslices", "--all")  # the last test has seen them go


@pytest.fixture
def namespace(installed: Installed, request: pytest.FixtureRequest) -> Iterator[Namespace]:
    made = Namespace(installed.cluster, f"installed-{abs(hash(request.node.name)) % 10**6}")
    yield made
    made.close()
    wait_for("no CDI file is left", lambda: not installed.cdi_files(), timeout=60.0)


def consumer(namespace: Namespace, name: str = "user") -> dict[str, Any]:
    """Start a pod with a claim of the same name."""
    namespace.apply(
        claim(name, request("gpu")),
        sleeping_pod(name, {"gpu": {"resourceClaimName": name}}, {"a": ["gpu"]}),
    )
    (found,) = namespace.running(name, timeout=60.0)
    return found


def untouched(namespace: Namespace, before: dict[str, Any]) -> bool:
    """Whether the container has not restarted and still has its device."""
    name = before["metadata"]["name"]
    now = namespace.get("pod", name)
    (old,), (new,) = before["status"]["containerStatuses"], now["status"]["containerStatuses"]
    same = (old["containerID"], 0) == (new["containerID"], new["restartCount"])
    return same and bool(namespace.environment(name, "a"))


def test_the_driver_registers_with_a_reinstalled_kubelet_in_a_container(
    installed: Installed, namespace: Namespace
) -> None:
    """The container has mounted the removed folder, so the liveness probe restarts it."""
    uid = installed.ready_pod()
    installed.node.stop_kubelet()
    shutil.rmtree(installed.node.registry)
    installed.node.start_kubelet()

    def restarted() -> bool:
        (found,) = installed.driver_pods()
        (status,) = found["status"]["containerStatuses"]
        return bool(status["ready"] and status["restartCount"])

    wait_for("the driver's container was restarted", restarted, 240.0, forgiving=(ValueError,))
    assert installed.ready_pod() == uid
    consumer(namespace)


@pytest.mark.parametrize("name", ["two-pods", "shared-claim", "selector"])
def test_examples_print_what_their_readme_says(installed: Installed, name: str) -> None:
    cluster = installed.cluster
    readme = (MANIFESTS / "examples" / name / "README.md").read_text()
    expected = re.search(r"```output\n(.+?)```", readme, re.DOTALL)
    assert expected is not None
    commands = re.findall(r"^    kubectl (logs .+)$", readme, re.MULTILINE)
    folder = str(installation.example(cluster, name))
    cluster.kubectl("apply", "-k", folder)
    try:
        cluster.kubectl("wait", "--for=condition=Ready", "pods", "--all", "--timeout=60s")
        printed = [cluster.kubectl(*command.split()) for command in commands]
        # The scheduler selects the GPU, unless the example does.
        free = (lambda text: text) if name == "selector" else _without_numbers
        assert free("".join(printed)) == free(expected[1])
    finally:
        cluster.kubectl("delete", "-k", folder, "--wait=true")
    wait_for("claims are gone", lambda: not cluster.kubectl_json("get", "resourceclaims")["items"])


def _without_numbers(text: str) -> str:
    return re.sub(r"\d+", "N", text)


def test_the_driver_has_all_permissions_it_needs(installed: Installed) -> None:
    installed.ready_pod()
    (found,) = installed.driver_pods()
    assert found["spec"]["serviceAccountName"] == "dragoman-driver"
    log = installed.logs()
    assert "forbidden" not in log
    events = {json.loads(line)["event"] for line in log.splitlines()}
    assert {"serving", "registered with the kubelet"} <= events
    assert installed.slices()


@pytest.mark.parametrize("surge", [1, 0])
def test_a_rollout_affects_no_pod(installed: Installed, namespace: Namespace, surge: int) -> None:
    """Whether the new instance starts before or after the old one stops, the slices stay."""
    strategy = {"rollingUpdate": {"maxSurge": surge, "maxUnavailable": 1 - surge}}
    path = f"/apis/apps/v1/namespaces/{installation.NAMESPACE}/daemonsets/{installation.DAEMONSET}"
    installed.cluster.api("PATCH", path, {"spec": {"updateStrategy": strategy}})
    before = consumer(namespace)
    old = installed.ready_pod()
    slices = installed.slices()
    watcher = Watcher(installed.cluster, installed.node.name)
    restart = ("-n", installation.NAMESPACE, "rollout", "restart", "daemonset/dragoman-driver")
    installed.cluster.kubectl(*restart)
    installation.wait_ready(installed.cluster)
    assert installed.ready_pod() != old
    assert untouched(namespace, before)
    assert installed.slices() == slices
    assert all(m.devices == GPUS for m in watcher.moments), "the pool was complete all the time"
    watcher.stop()
    wait_for("only the sockets of the new instance exist", lambda: len(installed.sockets()) == 2)
    assert not any(old in name for name in installed.sockets())
    # The new instance unprepares claims that the old one prepared.
    consumer(namespace, "second")
    namespace.delete("pod", "user", "second")
    wait_for("no CDI file is left", lambda: not installed.cdi_files(), timeout=60.0)


def test_a_killed_driver_pod_is_replaced(installed: Installed, namespace: Namespace) -> None:
    before = consumer(namespace)
    old = installed.ready_pod()
    slices = installed.slices()
    kill = ("delete", "pods", "--all", "--grace-period=0", "--force", "--wait=true")
    installed.cluster.kubectl("-n", installation.NAMESPACE, *kill)
    wait_for("a new driver pod is ready", lambda: installed.ready_pod() != old, timeout=60.0)
    assert untouched(namespace, before)
    assert installed.slices() == slices
    consumer(namespace, "second")


def test_a_restart_of_the_kubelet_affects_no_pod(
    installed: Installed, namespace: Namespace
) -> None:
    before = consumer(namespace)
    installed.node.restart_kubelet()
    wait_for("the slices that the kubelet deleted are restored", installed.slices, timeout=60.0)
    assert untouched(namespace, before)
    consumer(namespace, "second")
    assert untouched(namespace, before)


def test_the_driver_can_be_reinstalled_while_a_claim_is_in_use(
    installed: Installed, namespace: Namespace
) -> None:
    """Without the driver the pod keeps running, and stays Terminating when it is deleted."""
    before = consumer(namespace)
    installation.delete(installed.cluster)
    assert untouched(namespace, before)
    assert installed.sockets() == []
    assert len(installed.cdi_files()) == 1, "a container of the pod may restart"
    namespace.cluster.kubectl("-n", namespace.name, "delete", "pod", "user", "--wait=false")
    wait_for(
        "the pod's container has ended",
        lambda: (
            "terminated" in namespace.get("pod", "user")["status"]["containerStatuses"][0]["state"]
        ),
        timeout=60.0,
    )
    assert namespace.get("pod", "user")["metadata"]["deletionTimestamp"]

    installation.apply(installed.cluster)
    installation.wait_ready(installed.cluster)
    wait_for("the pod is gone", lambda: not namespace.get("pods")["items"], timeout=120.0)
    wait_for("its CDI file is gone", lambda: not installed.cdi_files())
    consumer(namespace, "second")


def test_an_uninstalled_driver_leaves_nothing_behind(installed: Installed) -> None:
    installation.delete(installed.cluster)
    wait_for("the kubelet has removed the slices", lambda: not installed.slices(), timeout=60.0)
    assert installed.sockets() == []
    assert installed.cdi_files() == []
    locks = list(Path(installed.node.kubelet_root).glob("plugins/**/*.lock"))
    assert locks == []
    running = json.loads(installed.node.crictl("ps", "-o", "json"))["containers"]
    assert running == []
