"""The files that released drivers left on a node (tests/data/releases) open whole."""

from __future__ import annotations

import json
import shutil

import pytest

from dra_testing.driver.kubelet import Claim
from dra_testing.driver.node_folders import VENDOR, AllocatedDevice
from dra_testing.programs.command_line import dra
from testcluster.polling import wait_for
from testcluster.repository import TEST_DATA

pytestmark = [pytest.mark.any_cluster, pytest.mark.slow]


RELEASES = TEST_DATA / "releases"
OPTIONS = "--option=card=yes", "--option=count=3", "--option=shared=2Gi"


def install(node, release):
    """Copy the files of a release to the node; returns the UIDs of the claims."""
    node.harness.node = node.claims.node = "node-1"
    shutil.copytree(RELEASES / release / "cdi", node.harness.cdi)
    node.harness.plugin_dir.mkdir(parents=True)
    if (RELEASES / release / VENDOR).exists():
        shutil.copytree(RELEASES / release / VENDOR, node.harness.plugin_dir, dirs_exist_ok=True)
    return [path.stem.rpartition("_")[2] for path in node.harness.cdi.iterdir()]


def prepare_as_1037c30(node, claim, device="part-half-0"):
    """Write the CDI file of that release for another claim."""
    folder = RELEASES / "1037c30" / "cdi"
    (path,) = (path for path in folder.iterdir() if "part-half-0" in path.read_text())
    text = path.read_text().replace(path.stem.rpartition("_")[2], claim.uid)
    node.harness.cdi.mkdir(exist_ok=True)
    node.harness.cdi_file(claim.uid).write_text(text.replace("part-half-0", device))


def state(node, command, *more):
    folders = str(node.harness.plugin_dir), f"--cdi-dir={node.harness.cdi}"
    return dra("state", command, *folders, *more)


@pytest.mark.parametrize("release", ["1037c30", "143b76f"])
def test_claims_of_a_release_keep_their_devices(node, release):
    uids = install(node, release)
    status, listed, _ = state(node, "inspect")
    assert status == 0
    devices = "plain-0", "plain-1", "plain-2", "part-half-0", "shared"
    assert all(word in listed for word in (*uids, *devices))
    if release == "143b76f":
        assert state(node, "verify").status == 0
        (node.harness.folder / "hidden").write_text("part-half-0")  # published.json has it

    with node.outage() as proxy:
        new = [node.claim(d) for d in ("plain-0", "plain-1", "shared", "part-whole", "part-half-1")]
        proxy.clear()
        proxy.add(lambda call: not call.path.endswith(tuple(c.name for c in new)), status=503)
        driver = node.start(*OPTIONS)

        *refused, fitting = map(node.prepare, new)
        assert [sum(uid in error for uid in uids) for error in refused] == [1] * 4
        assert fitting == ""
        assert not driver.events("claim record damaged")
        assert [node.unprepare(Claim("default", "any", uid)) for uid in uids] == [""] * 4
        proxy.clear()  # a kubelet of unknown version is not trusted until the API server answers
        wait_for("only the new claim has files", lambda: len(node.files()) == 2)
        assert node.prepare(new[0]) == ""
        driver.kill()


def test_claims_of_1037c30_get_records_and_a_deleted_one_is_reported(node):
    running, deleted, moved = (node.claim(f"plain-{n}") for n in range(3))
    for number, claim in enumerate((running, deleted, moved)):
        prepare_as_1037c30(node, claim, f"plain-{number}")
    node.claims.delete(deleted.name)
    node.claims.allocate(moved, [AllocatedDevice("plain-2", VENDOR, pool="other")], node="other")
    before = json.loads(node.harness.cdi_file(running.uid).read_text())

    driver = node.start("--orphan-interval=0.2", "--http-address=127.0.0.1:0", "--log-level=debug")

    wait_for("a record", node.harness.checkpoint(running.uid).exists)
    assert node.device_ids(running) == [f"{before['kind']}={before['devices'][0]['name']}"]
    wait_for("the metric", lambda: "dra_driver_orphaned_claims 2" in driver.get("/metrics")[1])
    wait_for("an Event", lambda: "ClaimOrphaned" in node.event_reasons())
    assert deleted.uid in node.prepare(node.claim("plain-1")), "its containers may run"
    assert moved.uid in node.prepare(node.claim("plain-2"))
    assert node.harness.calls() == [f"prepare {running.uid}"]
    driver.kill()

    node.start("--orphan-interval=0.2", "--on-orphan=unprepare")
    wait_for("both are unprepared", lambda: len(node.files()) == 2)
    assert node.prepare(node.claim("plain-1", "plain-2")) == ""


def test_a_claim_of_1037c30_can_be_forgotten_before_the_driver_starts(node):
    uid, *others = install(node, "1037c30")
    assert state(node, "repair", f"--forget={uid}", "--yes").status == 0
    assert node.files() == {node.harness.cdi_file(other).name for other in others}


@pytest.mark.parametrize("lost", ["the records", "the kubelet's folder"])
def test_a_deleted_claim_without_a_record_is_released_only_with_the_kubelets_folder(node, lost):
    """A kubelet that was installed anew does not run its containers, and never unprepares it."""
    claim, other = node.claim("plain-0"), node.claim("plain-0")
    driver = node.start()
    assert node.prepare(claim) == ""
    driver.kill()
    node.claims.delete(claim.name)
    records = node.harness.checkpoint(claim.uid)
    records.unlink() if lost == "the records" else shutil.rmtree(node.harness.kubelet_root)

    driver = node.start()

    driver.wait_for("claim orphaned" if lost == "the records" else "stale claim released")
    assert (claim.uid in node.prepare(other)) == (lost == "the records")
