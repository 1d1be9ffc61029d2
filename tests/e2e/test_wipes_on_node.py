"""A board with a tenant's data on a real node, whose wipe fails or driver is upgraded."""

import contextlib
import re
import shlex

import pytest

from dra_core.model.taints import UNPREPARE_FAILED_KEY
from dra_testing.driver.node_folders import VENDOR_PROGRAM
from dra_testing.driver.slice_watcher import driver_kubeconfig, slices_of
from dra_testing.e2e import advice as pages
from dra_testing.e2e.namespace import Namespace
from dra_testing.objects.builders import device_class, request, template
from dra_testing.objects.pods import sleeping_pod
from dra_testing.programs import earlier_release
from dra_testing.programs.command_line import dra
from dra_testing.programs.program import Program
from dra_testing.sample_drivers import wiping_driver
from dra_testing.sample_drivers.wiping_driver import NAME
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY

pytestmark = [pytest.mark.node, pytest.mark.timeout(900)]


@pytest.fixture
def pods(cluster_node, tmp_path):
    made = Namespace(cluster_node, tmp_path.name.replace("_", "-"))
    made.apply(device_class(NAME, NAME))
    yield made
    made.close()
    cluster_node.kubectl("delete", "deviceclass", NAME)


@pytest.fixture
def run_driver(cluster_node, tmp_path):
    @contextlib.contextmanager
    def run(name, *flags, root=REPOSITORY):
        node = cluster_node.require_node()
        arguments = [
            f"--node-name={node.name}",
            f"--kubeconfig={driver_kubeconfig(cluster_node, node.name)}",
            f"--kubelet-root={node.kubelet_root}",
            f"--cdi-dir={node.cdi_dir}",
            f"--option=folder={tmp_path}",
            "--orphan-interval=1",
            *flags,
        ]
        program = earlier_release.program(root, wiping_driver.__name__)
        log = tmp_path / f"{name}.log"
        with Program(arguments, log, VENDOR_PROGRAM["environment"], program) as made:
            made.wait_for("registered with the kubelet", timeout=60.0)
            made.wait_for("slices synchronized", timeout=60.0)
            yield

    return run


def create(pods, name, board):
    selector = {"cel": {"expression": f"device.attributes['{NAME}'].name == '{board}'"}}
    pod = sleeping_pod(name, {"r": {"resourceClaimTemplateName": name}}, {"a": ["r"]})
    pods.apply(template(name, request("r", NAME, selectors=[selector])), pod)


def advice(cluster):
    events = cluster.kubectl("get", "events", "-o", 'jsonpath={range .items[*]}{.message}{"\\n"}')
    lines = [line for line in events.splitlines() if "dra state repair" in line]
    return lines and shlex.split(lines[0].partition("pod: dra ")[2])


def test_the_next_pod_never_sees_the_data_of_a_failed_wipe(
    cluster_node, pods, run_driver, tmp_path
):
    def is_tainted():
        return UNPREPARE_FAILED_KEY in str(slices_of(cluster_node, NAME))

    def explanation():
        flags = f"--kubeconfig={cluster_node.kubeconfig}", f"--namespace={pods.name}"
        return dra("explain", "pod", "first", *flags).out

    with run_driver("first", "--option=label=é \U0001f4be"):
        create(pods, "first", "board-0")
        create(pods, "neighbour", "board-1")
        pods.running("first", "neighbour", timeout=90.0)
        for name in ("first", "neighbour"):
            pods.sh(name, "a", "echo secret >/memory/data")
        assert pods.sh("first", "a", "touch /view/file 2>&1 || true").count("Read-only") == 1
        assert pods.sh("first", "a", "echo $LABEL").strip() == "é \U0001f4be"
        (tmp_path / "broken").touch()

        cluster_node.kubectl("-n", pods.name, "delete", "pod", "first", "--wait=false")
        wait_for("the error", lambda: "board-0: the wipe failed" in explanation(), 90.0)
        cluster_node.kubectl("-n", pods.name, "delete", "pod", "first", "--force")
        create(pods, "second", "board-0")
        advised = dra(*wait_for("the advice", lambda: advice(cluster_node), 90.0))

        assert advised.status == 1
        assert "the wipe failed" in advised.err
        assert is_tainted()

    with run_driver("second"):
        assert is_tainted()
        assert "nodeName" not in pods.get("pod", "second")["spec"]

        (tmp_path / "broken").unlink()

        pods.running("second", timeout=180.0)
        assert pods.sh("second", "a", "ls /memory").strip() == ""
        assert pods.sh("neighbour", "a", "cat /memory/data").strip() == "secret"
        cluster_node.kubectl("-n", pods.name, "delete", "pods", "--all", "--timeout=60s")


def node_events(cluster):
    script = pages.scripts("operate/runbooks.md", "DeviceDriverCallHung")[0]
    return pages.shell(cluster, script.splitlines()[1], NODE=cluster.node.name).splitlines()


def wait_for_hang(cluster, uid, count):
    def hangs():
        # The Node also has the Events of earlier tests.
        return [line for line in node_events(cluster) if "ClaimCallHung" in line and uid in line]

    wait_for("the Event", lambda: len(hangs()) == count, pages.TIMEOUT)


def test_the_runbook_frees_a_node_whose_wipe_always_hangs(cluster_node, pods, run_driver, tmp_path):
    with run_driver("first", "--claim-timeout=5"):
        create(pods, "dead", "board-0")
        pods.running("dead", timeout=90.0)
        pods.sh("dead", "a", "echo secret >/memory/data")
        uid = pods.get("resourceclaims")["items"][0]["metadata"]["uid"]
        (tmp_path / "board-0.hangs").touch()
        cluster_node.kubectl("-n", pods.name, "delete", "pod", "dead", "--wait=false")
        wait_for_hang(cluster_node, uid, 1)
        create(pods, "waiting", "board-1")
        reason = f"behind the driver's unprepare of the claim with UID {uid}"
        wait_for("the reason", lambda: reason in str(pods.get("events")), pages.TIMEOUT)
    with run_driver("second", "--claim-timeout=5"):
        wait_for_hang(cluster_node, uid, 2)

    with run_driver("third", "--claim-timeout=5"):
        pods.running("waiting", timeout=pages.TIMEOUT)
        assert UNPREPARE_FAILED_KEY in str(slices_of(cluster_node, NAME))
        assert "deletionTimestamp" in pods.get("pod", "dead")["metadata"]
        (tmp_path / "board-0.hangs").unlink()
        command = next(line for line in node_events(cluster_node) if f"--unprepare {uid}" in line)

        assert dra(*shlex.split(command.partition("pod: dra ")[2])).status == 0

        assert not (tmp_path / "board-0/data").exists()
        wait_for("no taint", lambda: UNPREPARE_FAILED_KEY not in str(slices_of(cluster_node, NAME)))
        cluster_node.kubectl("-n", pods.name, "delete", "pods", "--all", "--timeout=150s")


def test_the_runbook_frees_a_node_whose_prepare_always_hangs_after_a_reboot(
    cluster_node, pods, run_driver, tmp_path
):
    def neighbour_has_restarted():
        status = pods.get("pod", "neighbour")["status"]["containerStatuses"][0]
        return status["restartCount"] == 1 and status["ready"]

    runbook = pages.section("operate/runbooks.md", "DeviceDriverCallHung")
    deletion = re.search(r"`prepare` hangs again.*`(kubectl delete .*?)`", runbook)[1]
    boot_file = tmp_path / "boot_id"
    boot_file.write_text("first")
    flags = "--claim-timeout=5", f"--boot-id-file={boot_file}"
    with run_driver("before the reboot", *flags):
        create(pods, "dead", "board-0")
        pods.running("dead", timeout=90.0)
        uid = pods.get("resourceclaims")["items"][0]["metadata"]["uid"]
        create(pods, "neighbour", "board-1")
        pods.running("neighbour", timeout=90.0)
        for name in ("dead", "neighbour"):
            pods.sh(name, "a", "echo secret >/memory/data")
    (tmp_path / "board-0.dead").touch()
    boot_file.write_text("second")
    cluster_node.require_node().reboot()

    with run_driver("first", *flags):
        wait_for_hang(cluster_node, uid, 1)
    with run_driver("second", *flags):
        wait_for_hang(cluster_node, uid, 2)
        pages.shell(cluster_node, deletion, NAMESPACE=pods.name, POD="dead")

    with run_driver("third", *flags):
        wait_for("the pod has ended", lambda: len(pods.get("pods")["items"]) == 1, pages.TIMEOUT)
        assert not (tmp_path / "board-0/data").exists()
        wait_for("the neighbour runs again", neighbour_has_restarted, pages.TIMEOUT)
        assert pods.sh("neighbour", "a", "cat /memory/data").strip() == "secret"
        pods.delete("pod", "neighbour")
        create(pods, "new", "board-1")
        pods.running("new", timeout=pages.TIMEOUT)
        cluster_node.kubectl("-n", pods.name, "delete", "pods", "--all", "--timeout=150s")


def test_a_claim_of_0_12_0_keeps_its_board_and_its_mounts(cluster_node, pods, run_driver, tmp_path):
    def status():
        return pods.get("pod", "old")["status"]["containerStatuses"][0]

    released = tmp_path / "released"
    released.mkdir()
    earlier_release.unpack_or_skip("415275e2", released)
    with run_driver("released", root=released):
        create(pods, "old", "board-0")
        pods.running("old", timeout=90.0)
        pods.sh("old", "a", "echo kept >/view/data")

    with run_driver("upgraded"):
        cluster_node.require_node().crictl("stop", status()["containerID"].rpartition("/")[2])
        wait_for("a restart", lambda: status()["restartCount"] == 1 and status()["ready"], 90.0)

        assert pods.sh("old", "a", "cat /memory/data").strip() == "kept"
        assert pods.sh("old", "a", "touch /view/file && echo writable").strip() == "writable"
        cluster_node.kubectl("-n", pods.name, "delete", "pods", "--all", "--timeout=60s")
