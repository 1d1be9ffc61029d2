"""Slow detaches with a scheduler, an attacher in a process of its own, and the previous release."""

import pytest

from dra_core.control.maintenance import PATH
from dra_testing.operator import attaching_processes
from dra_testing.operator.attaching_processes import DRIVER, AttachingHarness, FabricProcess
from dra_testing.operator.operator_process import Operator
from dra_testing.programs import earlier_release
from dra_testing.programs.command_line import dra
from testcluster import fixtures
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

pytestmark = [pytest.mark.control_plane, pytest.mark.any_cluster, pytest.mark.slow]

#: Its holds are only for devices that another node has.
RELEASE = "0.16.0"
ALONE = "--no-leader-election", "--attach-deadline=300"
HOUR = 3600


@pytest.fixture(scope="module")
def cluster(pytestconfig):
    controllers = "*,-node-lifecycle-controller"
    with fixtures.running(pytestconfig, controllers=controllers) as made:
        attaching_processes.install(made)
        made.apply(MANIFESTS / "components/operator/devicemaintenance.yaml")
        yield made


@pytest.fixture
def harness(cluster):
    made = AttachingHarness(cluster)
    yield made
    cluster.api("DELETE", PATH)
    made.close()


@pytest.fixture
def fabric(tmp_path):
    with FabricProcess(tmp_path / "fabric.log", "--latency=0.1") as made:
        yield made


@pytest.fixture
def start(cluster, fabric, tmp_path):
    def operator(name, *flags, **options):
        log = tmp_path / f"{name}.log"
        return attaching_processes.operator(cluster, log, {DRIVER: fabric}, *flags, **options)

    return operator


def bind(harness, name, **options):
    harness.pod(name, **options)
    wait_for(f"{name} is bound", lambda: harness.node(name), timeout=90)
    return harness.devices(name)


def end_slowly(harness, fabric, name, seconds):
    """The fabric needs ``seconds`` for this detach alone."""
    fabric.client.update_settings(latency=seconds)
    harness.delete_pod(name)
    wait_for("the detach", lambda: "detaching" in [item.state for item in fabric.attachments()])
    fabric.client.update_settings(latency=0.1)


def run_dra(cluster, *arguments):
    return dra(*arguments, f"--kubeconfig={cluster.kubeconfig}")


def test_a_pod_gets_another_device_beside_a_detach_that_does_not_end(
    cluster, harness, fabric, start
):
    harness.slice(2)
    with start("attacher", "--attach-only", *ALONE) as attacher:
        assert bind(harness, "first") == ["fab-0"]
        end_slowly(harness, fabric, "first", HOUR)
        assert bind(harness, "second") == ["fab-1"]
        metrics = attacher.get("/metrics")[1]
    assert "dra_operator_" not in metrics
    assert f'dra_attacher_attachments{{driver="{DRIVER}",state="detaching"}} 1' in metrics
    assert "1 used, 1 detaching" in run_dra(cluster, "devices").out
    assert "fab-0 (DeviceTaintRule dragoman-hold-" in run_dra(cluster, "doctor", "--min-age=0").out


def test_a_pod_that_has_lost_the_only_device_gets_it_after_the_detach(harness, fabric, start):
    harness.slice(1)
    with start("operator", *ALONE):
        bind(harness, "first")
        end_slowly(harness, fabric, "first", 20)
        assert bind(harness, "second") == ["fab-0"]
    assert fabric.attached() == {"fab-0": "second"}


def test_a_drain_waits_for_an_attacher_in_another_process(
    cluster, harness, fabric, start, tmp_path
):
    harness.slice(1)
    operator = Operator(cluster, tmp_path / "operator.log", "--mode=observe", *ALONE)
    with operator, start("attacher", "--attach-only", *ALONE):
        bind(harness, "user")
        end_slowly(harness, fabric, "user", 12)
        drain = run_dra(cluster, "drain", "fabric/fab-0", "--yes", "--timeout=90s")
        assert fabric.attachments() == []
    assert f"waiting for the attacher to detach {DRIVER}/fabric/fab-0" in drain.out + drain.err
    assert drain.status == 0


def test_attachments_and_holds_survive_an_upgrade_and_a_rollback_removes_new_holds(
    harness, fabric, start, tmp_path
):
    root = tmp_path / "released"
    root.mkdir()
    earlier_release.unpack_or_skip(RELEASE, root)
    released = earlier_release.program(root, "dra_operator")
    harness.slice(2, allowMultipleAllocations=True)
    with start("before", *ALONE, program=released):
        bind(harness, "holder", node="node-a")
        bind(harness, "elsewhere", node="node-b")
    (old_hold,) = harness.taints()
    attachments = fabric.attachments()

    with start("upgraded", *ALONE) as operator:
        listed = f'attachment_lists_total{{driver="{DRIVER}",result="listed"}} 1'
        operator.wait_synced()
        wait_for("the first list", lambda: listed in operator.get("/metrics")[1])
        assert harness.taints() == [old_hold]
        assert fabric.attachments() == attachments
        harness.delete_pod("holder")
        wait_for("the old hold ends with the detach", lambda: not harness.taints(), timeout=30)
        end_slowly(harness, fabric, "elsewhere", HOUR)
        wait_for("a new hold", harness.taints, timeout=30)

    with start("rolled-back", *ALONE, program=released):
        wait_for("the new hold is deleted", lambda: not harness.taints(), timeout=90)
