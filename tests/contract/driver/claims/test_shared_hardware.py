"""Devices with different names can be the same hardware: partitions consume shared counters.

The card of the vendor's driver has 4 slots. The claims get their devices by hand, as they would
from the scheduler after a pod was deleted by force.
"""

from __future__ import annotations

import concurrent.futures
import signal

import pytest

from dra_testing.driver.node_folders import VENDOR, AllocatedDevice
from dra_testing.driver.prepared_claims import rewrite
from dra_testing.driver.slice_watcher import slices_of
from dra_testing.programs.command_line import dra
from testcluster.polling import wait_for

pytestmark = pytest.mark.any_cluster


CARD = "--option=card=yes"


def share(device, number):
    return AllocatedDevice(device, VENDOR, share=f"{number}0000000-0000-0000-0000-000000000000")


def published(node):
    specs = [item["spec"] for item in slices_of(node.cluster, VENDOR)]
    own = [spec for spec in specs if spec["pool"]["name"] == node.harness.node]
    return {device["name"]: device for spec in own for device in spec.get("devices", ())}


def as_first_records(path):
    """Leave only the fields that the first records had."""
    first = ("claim", "bootID", "cdi")
    rewrite(path, lambda data: [data.pop(key) for key in list(data) if key not in first])


def lose(node, device):
    """Also from published.json, which gets the devices of records soon, even without slices."""
    (node.harness.folder / "hidden").write_text(device)
    (node.harness.plugin_dir / "published.json").unlink(missing_ok=True)


def test_partitions_are_refused_if_they_overrun_a_counter(node):
    node.start(CARD)
    whole, quarter = node.claim("part-whole"), node.claim("part-quarter")
    halves = [node.claim(f"part-half-{n}") for n in range(3)]
    assert node.prepare(whole) == ""
    before = node.files()

    error = node.prepare(quarter)

    assert "part-quarter needs 1 of counter 'slots' in counter set 'card', which has 4" in error
    assert f"default/{whole.name} (UID {whole.uid})" in error
    assert error.endswith("the kubelet will retry")
    assert node.files() == before
    assert node.prepare(node.claim("plain-0")) == ""
    assert node.unprepare(whole) == ""
    assert [node.prepare(half) for half in halves[:2]] == ["", ""]
    assert all(half.uid in node.prepare(halves[2]) for half in halves[:2])
    assert node.unprepare(halves[0]) == ""
    assert halves[1].uid in node.prepare(node.claim("part-half-0", "part-quarter"))
    assert node.prepare(quarter) == ""


def test_admin_access_takes_no_counters_and_shares_take_them_once(node):
    node.start(CARD)
    labels = {"resource.kubernetes.io/admin-access": "true"}
    node.cluster.api("PATCH", "/api/v1/namespaces/default", {"metadata": {"labels": labels}})
    admin = AllocatedDevice("part-whole", VENDOR, admin=True)
    fitting = admin, share("part-shared", 0), "part-half-0", share("part-shared", 1), admin
    assert [node.prepare(node.claim(device)) for device in fitting] == [""] * 5
    assert "counter 'slots'" in node.prepare(node.claim("part-quarter"))


def test_admin_access_without_a_share_leaves_a_shared_device_open(node):
    """Kubernetes 1.38 gives admin access no share, also if a claim has the device twice."""
    node.start(CARD)
    labels = {"resource.kubernetes.io/admin-access": "true"}
    node.cluster.api("PATCH", "/api/v1/namespaces/default", {"metadata": {"labels": labels}})
    admin = AllocatedDevice("part-shared", VENDOR, admin=True)
    assert node.prepare(node.claim(share("part-shared", 0))) == ""
    assert node.prepare(node.claim(admin, admin)) == ""
    assert node.prepare(node.claim(admin, share("part-shared", 1))) == ""


def test_two_instances_do_not_overrun_a_counter(node):
    for pod in ("old", "new"):
        node.start(CARD, f"--pod-uid={pod}")
    whole = node.claim("part-whole")
    assert node.prepare(whole, "old") == ""
    assert whole.uid in node.prepare(node.claim("part-quarter"), "new")
    assert node.unprepare(whole, "new") == ""
    halves = [node.claim(f"part-half-{n}") for n in range(3)]
    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        errors = list(pool.map(node.prepare, halves, ("old", "new", "old")))
    assert errors.count("") <= 2


def test_the_record_keeps_the_counters_of_a_partition_that_is_no_longer_reported(node):
    """Without published.json and without slices."""
    held = node.claim("part-half-0")
    driver = node.start(CARD)
    assert node.prepare(held) == ""
    driver.kill()
    lose(node, "part-half-0")

    node.start(CARD)

    assert held.uid in node.prepare(node.claim("part-whole"))
    assert node.prepare(node.claim("part-half-1")) == ""


@pytest.mark.slow
def test_a_partition_that_only_a_record_knows_is_published_as_removed(node):
    """So that the scheduler counts what it consumes."""
    held = node.claim("part-half-0")
    driver = node.start(CARD)
    assert node.prepare(held) == ""
    driver.kill()
    lose(node, "part-half-0")
    node.register()

    node.start(CARD, "--on-stop=withdraw")

    device = wait_for("the partition is published", lambda: published(node)["part-half-0"])
    assert [taint["key"] for taint in device["taints"]] == [f"{VENDOR}/removed"]
    assert device["consumesCounters"][0]["counters"] == {"slots": {"value": "2"}}
    node.claims.delete(held.name)
    assert node.unprepare(held) == ""
    wait_for("it is gone", lambda: {"part-half-0", "plain-0"} & {*published(node)} == {"plain-0"})


@pytest.mark.slow
def test_unknown_counters_count_as_taken(node):
    held, other = node.claim("part-half-0"), node.claim("part-quarter")
    driver = node.start(CARD)
    assert node.prepare(held) == ""
    driver.kill()
    as_first_records(node.harness.checkpoint(held.uid))
    lose(node, "part-half-0")

    driver = node.start(CARD)

    error = node.prepare(other)
    assert "may share hardware with device part-half-0, whose counters are unknown" in error
    assert held.uid in error
    assert node.prepare(node.claim("plain-0")) == ""
    (node.harness.folder / "hidden").unlink()
    driver.signal(signal.SIGHUP)
    wait_for("the counters are known", lambda: node.prepare(other) == "")
    record = node.harness.checkpoint(held.uid)
    wait_for("the record has them", lambda: b"consumesCounters" in record.read_bytes())


@pytest.mark.slow
def test_a_driver_that_cannot_report_its_devices_overruns_nothing(node):
    first = node.claim(share("shared", 0))
    driver = node.start(CARD, "--option=shared=1Gi")
    assert node.prepare(first) == ""
    driver.kill()
    (node.harness.folder / "broken").touch()

    node.start(CARD, "--option=shared=1Gi")

    assert "has too little 'memory'" in node.prepare(node.claim(share("shared", 1)))
    assert "the driver has not reported its devices" in node.prepare(node.claim("part-whole"))


@pytest.mark.parametrize("counters_in", ["the records", "published.json"])
def test_dra_state_reports_claims_that_overrun_a_counter(node, counters_in):
    whole, half, plain = (node.claim(d) for d in ("part-whole", "part-half-0", "plain-0"))
    if counters_in == "published.json":
        node.register()
    driver = node.start(CARD)
    if counters_in == "published.json":
        file = node.harness.plugin_dir / "published.json"
        wait_for("the file", lambda: file.exists() and "part-whole" in file.read_text())
    assert node.prepare(whole) == ""
    kept = {
        p: p.read_bytes() for p in (node.harness.checkpoint(whole.uid), *node.harness.cdi.iterdir())
    }
    assert [node.unprepare(whole), node.prepare(half), node.prepare(plain)] == ["", "", ""]
    driver.kill()
    verify = ["state", "verify", str(node.harness.plugin_dir), f"--cdi-dir={node.harness.cdi}"]
    assert dra(*verify).status == 0
    for path, content in kept.items():
        path.write_bytes(content)
    for claim in (whole, half) if counters_in == "published.json" else ():
        as_first_records(node.harness.checkpoint(claim.uid))

    verified = dra(*verify)

    assert verified.status == 1
    lines = verified.out.splitlines()
    (line,) = [line for line in lines if half.uid in line]
    assert "needs 2 of counter 'slots'" in line
    assert f"default/{whole.name}" in line
    assert lines[-1] == "3 claims, 2 with a problem"
