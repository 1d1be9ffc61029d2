"""A pod of a shared claim is deleted before it has started, on real kubelets with default gates."""

import contextlib
import uuid

import pytest

from dra_testing.driver.node_folders import VENDOR_PROGRAM
from dra_testing.driver.slice_watcher import driver_kubeconfig
from dra_testing.e2e.advice import TIMEOUT, user_of
from dra_testing.e2e.namespace import Namespace
from dra_testing.objects.builders import claim, device_class, request
from dra_testing.plugins.suites import on_version
from dra_testing.programs import earlier_release
from dra_testing.programs.program import Program
from dra_testing.sample_drivers import wiping_driver
from dra_testing.sample_drivers.wiping_driver import NAME
from testcluster.fixtures import running
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY

pytestmark = [pytest.mark.node, pytest.mark.timeout(1800)]

FIRST_BOARD = {"cel": {"expression": f"device.attributes['{NAME}'].name == 'board-0'"}}
SHARED = claim("shared", request("r", NAME, selectors=[FIRST_BOARD]))
NEXT = claim("next", request("r", NAME, selectors=[FIRST_BOARD]))


class Story:
    """The pod "first" has the claim "shared", and keeps its data on board-0."""

    def __init__(self, cluster, folder):
        self.cluster = cluster
        self.node = cluster.require_node()
        self.folder = folder
        self.data = folder / "board-0/data"
        self.pods = Namespace(cluster, "story")
        self.pods.apply(device_class(NAME, NAME), SHARED, NEXT)
        self._boot_file = folder / "boot_id"
        self._boot_file.write_text("first")

    @contextlib.contextmanager
    def driver(self, root=REPOSITORY):
        arguments = [
            f"--node-name={self.node.name}",
            f"--kubeconfig={driver_kubeconfig(self.cluster, self.node.name)}",
            f"--kubelet-root={self.node.kubelet_root}",
            f"--cdi-dir={self.node.cdi_dir}",
            f"--boot-id-file={self._boot_file}",
            f"--option=folder={self.folder}",
        ]
        program = earlier_release.program(root, wiping_driver.__name__)
        log = self.folder / f"{uuid.uuid4()}.log"
        with Program(arguments, log, VENDOR_PROGRAM["environment"], program) as made:
            made.wait_for("registered with the kubelet", timeout=TIMEOUT)
            made.wait_for("slices synchronized", timeout=TIMEOUT)
            yield made

    def run(self, name, source=SHARED):
        self.pods.apply(user_of(name, source))
        self.pods.running(name, timeout=TIMEOUT)

    def delete_an_unstarted_pod(self):
        """Starts "first", and lets a pod with a misspelt Secret join its claim and leave."""
        self.run("first")
        self.pods.sh("first", "a", "echo results >/memory/data")
        pod = user_of("unstarted", SHARED)
        pod["spec"]["volumes"] = [{"name": "v", "secret": {"secretName": "misspelt"}}]
        pod["spec"]["containers"][0]["volumeMounts"] = [{"name": "v", "mountPath": "/v"}]
        self.pods.apply(pod)
        wait_for("it is stuck", lambda: "misspelt" in str(self.pods.get("events")), TIMEOUT)
        self.pods.delete("pod", "unstarted")
        self.cluster.kubectl("-n", "story", "delete", "events", "--all")
        assert self.pods.sh("first", "a", "cat /memory/data") == "results\n"

    def end_first(self):
        assert self.data.exists()
        self.pods.delete("pod", "first")
        wait_for("the wipe", lambda: not self.data.exists(), 20.0)

    def reboot(self):
        self._boot_file.write_text("second")
        self.node.reboot()


@pytest.mark.parametrize("version", [on_version("1.36"), on_version("1.37")])
def test_the_board_is_wiped_only_after_its_last_pod(pytestconfig, tmp_path, version):
    with running(pytestconfig, version=version, node=True, gates="none") as cluster:
        story = Story(cluster, tmp_path)
        for crossing in (with_a_restart, with_a_third_pod, with_a_reboot, with_a_rollback):
            crossing(story, is_postponed=version == "1.36")


def with_a_restart(story, is_postponed):
    with story.driver() as driver:
        story.delete_an_unstarted_pod()
        assert bool(driver.events("unprepare postponed")) is is_postponed
    with story.driver():
        story.end_first()


def with_a_third_pod(story, is_postponed):
    with story.driver() as driver:
        story.delete_an_unstarted_pod()
        story.run("third")
        assert story.pods.sh("third", "a", "cat /memory/data") == "results\n"
        story.pods.delete("pod", "third")
        assert len(driver.events("unprepare postponed")) == (2 if is_postponed else 0)
        story.end_first()


def with_a_reboot(story, is_postponed):
    def has_restarted():
        status = story.pods.get("pod", "first")["status"]["containerStatuses"][0]
        return status["restartCount"] and status["ready"]

    with story.driver():
        story.delete_an_unstarted_pod()
    story.reboot()
    with story.driver():
        wait_for("the pod runs again", has_restarted, TIMEOUT)
        story.end_first()


def with_a_rollback(story, is_postponed):
    """0.13.0 takes a postponed claim for an orphan, and gives its board to nobody."""
    released = story.folder / "released"
    released.mkdir()
    earlier_release.unpack_or_skip("061800f1", released)
    with story.driver():
        story.delete_an_unstarted_pod()
    with story.driver(released):
        story.pods.delete("pod", "first")
        story.pods.apply(user_of("next", NEXT))
        if is_postponed:
            wait_for("a refusal", lambda: "is in use" in str(story.pods.get("events")), TIMEOUT)
    with story.driver():
        story.pods.running("next", timeout=TIMEOUT)
        assert story.pods.sh("next", "a", "ls /memory") == ""
        story.pods.delete("pod", "next")
