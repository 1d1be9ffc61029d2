"""Claims that are prepared stay prepared, and no device is prepared for two claims."""

from __future__ import annotations

import concurrent.futures
import contextlib
import json
import shutil
import signal
from typing import Any

import pytest

from dra_core.claims import cdi, checkpoints
from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.driver.kubelet import Claim
from dra_testing.driver.node_folders import VENDOR, AllocatedDevice, open_barrier
from dra_testing.driver.prepared_claims import Node, rewrite
from dra_testing.driver.slice_watcher import driver_kubeconfig, make_node
from testcluster import kubeconfig
from testcluster.polling import wait_for
from testcluster.repository import TEST_DATA

pytestmark = pytest.mark.any_cluster

DATA = TEST_DATA / "driver"


def test_a_device_of_another_claim_is_refused_until_that_is_unprepared(node: Node) -> None:
    node.start()
    first, second = node.claim("plain-0"), node.claim("plain-1", "plain-0")
    assert node.prepare(first) == ""
    before = node.files()

    error = node.prepare(second)

    assert f"device {node.harness.node}/plain-0 is in use on this node by claim" in error
    assert first.uid in error
    assert error.endswith("the kubelet will retry")
    assert node.files() == before
    assert node.unprepare(first) == ""
    assert node.prepare(second) == ""


def test_the_driver_gets_no_invalid_uid_and_undoes_an_unknown_claim_once(node):
    node.start()
    for call in (node.prepare, node.unprepare):
        assert "claim UID" in call(Claim("default", "c", "../other"))
    for _ in range(2):
        assert node.unprepare(Claim("default", "c", "unknown")) == ""
    assert node.harness.calls() == ["unprepare unknown"]


def test_the_kubelet_cannot_prepare_a_claim_of_another_node(node):
    node.start()
    claim, device = node.claim(), [AllocatedDevice("plain-0", VENDOR, pool="rack")]
    node.claims.allocate(claim, device, node=node.harness.node)
    assert node.prepare(claim) == ""
    node.claims.allocate(claim, device, node="other")

    assert f"is allocated on another node than {node.harness.node}" in node.prepare(claim)

    assert node.harness.calls() == [f"prepare {claim.uid}"]


def test_a_device_is_in_use_while_it_is_prepared(node: Node) -> None:
    node.start()
    barrier = node.harness.barrier("a")
    first, second = node.claim("slow-a"), node.claim("slow-a")
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        running = pool.submit(node.prepare, first)
        wait_for("the driver prepares", node.harness.calls)
        assert first.uid in node.prepare(second)
        open_barrier(barrier)
        assert running.result() == ""


def test_claims_share_a_device_by_admin_access_and_shares(node: Node) -> None:
    node.start()
    labels = {"resource.kubernetes.io/admin-access": "true"}
    node.cluster.api("PATCH", "/api/v1/namespaces/default", {"metadata": {"labels": labels}})
    assert node.prepare(node.claim("plain-0")) == ""
    assert node.prepare(node.claim(AllocatedDevice("plain-0", VENDOR, admin=True))) == ""
    shares = [f"{n}0000000-0000-0000-0000-000000000000" for n in range(2)]
    for share in shares:
        assert node.prepare(node.claim(AllocatedDevice("plain-1", VENDOR, share=share))) == ""
    assert "is in use" in node.prepare(
        node.claim(AllocatedDevice("plain-1", VENDOR, share=shares[0]))
    )
    assert "is in use" in node.prepare(node.claim("plain-1"))


def test_shares_do_not_consume_more_than_the_device_has(node: Node) -> None:
    """The shared device has 2Gi of memory, and each share consumes 1Gi."""
    node.start("--option=shared=2Gi")
    claims = [
        node.claim(
            AllocatedDevice("shared", VENDOR, share=f"{n}0000000-0000-0000-0000-000000000000")
        )
        for n in range(3)
    ]
    assert [node.prepare(claim) for claim in claims[:2]] == ["", ""]
    assert "has too little 'memory'" in node.prepare(claims[2])
    assert node.unprepare(claims[0]) == ""
    assert node.prepare(claims[2]) == ""


@pytest.mark.slow
def test_of_50_claims_for_a_device_one_is_prepared(node: Node) -> None:
    node.start()
    claims = [node.claim("plain-0") for _ in range(50)]
    with concurrent.futures.ThreadPoolExecutor(50) as pool:
        errors = list(pool.map(node.prepare, claims))
    assert errors.count("") == 1
    assert sum("is in use" in error for error in errors) == 49
    assert len(node.files()) == 2


@pytest.mark.parametrize("folder", ["cdi", "claims"])
def test_a_claim_that_cannot_be_written_holds_no_device(node: Node, folder: str) -> None:
    node.start()
    path = node.harness.cdi if folder == "cdi" else node.harness.plugin_dir / "claims"
    first, second = node.claim("plain-0"), node.claim("plain-0")
    shutil.rmtree(path)
    path.write_text("not a folder")
    assert "cannot " in node.prepare(first)
    path.unlink()
    assert node.prepare(second) == ""
    assert node.unprepare(second) == ""
    assert node.prepare(first) == ""


def test_unprepare_needs_no_api_server(node: Node) -> None:
    claim, unknown = node.claim("plain-0"), Claim("default", "unknown", "some-uid")
    first = node.start()
    assert node.prepare(claim) == ""
    node.claims.delete(claim.name)
    first.kill()
    node.harness.credentials = kubeconfig.write(node.harness.folder / "no-api-server")
    node.start()
    (node.harness.folder / "busy").touch()

    answers = node.harness.kubelet().unprepare(claim, unknown)

    assert answers[claim.uid].error.endswith("the device is busy")
    assert answers[unknown.uid].error == ""
    (node.harness.folder / "busy").unlink()
    assert node.unprepare(claim) == ""
    assert node.unprepare(claim) == ""
    assert node.files() == set()


def test_a_claim_with_another_device_is_prepared_anew(node: Node) -> None:
    node.start()
    claim, other = node.claim("plain-0"), node.claim("plain-0")
    assert node.prepare(claim) == ""
    node.claims.allocate(claim, [AllocatedDevice("plain-1", VENDOR)])
    assert node.prepare(claim) == ""
    assert node.devices_in_cdi_file(claim) == ["plain-1"]
    assert node.harness.calls() == [f"{v} {claim.uid}" for v in ("prepare", "unprepare", "prepare")]
    assert node.prepare(other) == ""


def test_parameters_of_the_claim_are_checked_and_take_precedence(node: Node) -> None:
    node.start()
    device = [AllocatedDevice("configured-0", VENDOR)]
    claim = node.claim()

    def prepare(*parameters: tuple[str, Any]) -> str:
        config = [
            {"source": source, "opaque": {"driver": VENDOR, "parameters": value}}
            for source, value in parameters
        ]
        node.claims.allocate(claim, device, config)
        return node.prepare(claim)

    from_class = "FromClass", {"timeSlice": "Long"}
    assert prepare(from_class) == ""
    assert node.devices_in_cdi_file(claim) == ["Long"]
    assert prepare(from_class, ("FromClaim", {"timeSlice": "Short"})) == ""
    assert node.devices_in_cdi_file(claim) == ["Short"]
    error = prepare(from_class, ("FromClaim", {"timeSlice": "../x"}))
    assert "request 'gpu': timeSlice: '../x' must be one of Short, Long" in error
    assert node.files() == set()


@pytest.mark.parametrize("boot_id", ["an earlier boot", ""])
def test_after_a_reboot_claims_are_prepared_again_without_a_call(node: Node, boot_id: str) -> None:
    claims = [node.claim(f"plain-{n}") for n in range(3)]
    first = node.start()
    names = [node.device_ids(claim) for claim in claims]
    assert first.stop() == 0
    node.reboot(boot_id)

    node.start()

    for claim in claims:
        wait_for("the claim is prepared again", node.harness.cdi_file(claim.uid).exists)
        assert node.harness.calls().count(f"prepare {claim.uid}") == 2
    assert [node.device_ids(claim) for claim in claims] == names
    assert len(node.harness.calls()) == 6


def test_after_a_reboot_deleted_and_moved_claims_have_no_devices(node: Node) -> None:
    deleted, moved = node.claim("plain-0"), node.claim("plain-1")
    first = node.start()
    assert [node.prepare(claim) for claim in (deleted, moved)] == ["", ""]
    first.stop()
    node.reboot()
    node.claims.delete(deleted.name)
    node.claims.allocate(moved, [AllocatedDevice("plain-1", VENDOR, pool="another-node")])

    node.start()

    wait_for("the devices are free", lambda: node.files() == set())
    assert node.prepare(node.claim("plain-0", "plain-1")) == ""


def test_the_kubelet_gets_cdi_devices_of_other_vendors_after_a_restart_too(node: Node) -> None:
    claim = node.claim("foreign-a", "plain-0", "foreign-b")
    first = node.start()
    names = node.device_ids(claim)
    assert [n.partition("=")[2] for n in names if n.startswith("other.")] == ["a", "b"]
    assert len(names) == 5
    first.stop()

    node.start()

    assert node.device_ids(claim) == names
    assert len(node.harness.calls()) == 1


@pytest.mark.slow
def test_missing_cdi_files_are_written_again_without_a_call(node: Node) -> None:
    claims = [node.claim(f"plain-{n}") for n in range(3)]
    first = node.start()
    names = [node.device_ids(claim) for claim in claims]
    files = [node.harness.cdi_file(claim.uid) for claim in claims]
    first.kill()
    files[0].unlink()
    files[1].write_text("{")

    node.start()

    wait_for("the files are written", lambda: [len(json.loads(f.read_text())) for f in files])
    # In one step: the driver would write the first file again before the last one is deleted.
    node.harness.cdi.rename(node.harness.cdi.with_name("removed"))
    wait_for("the files are written again", lambda: all(f.exists() for f in files))
    files[2].unlink()
    assert [node.device_ids(claim) for claim in claims] == names
    assert len(node.harness.calls()) == 3
    assert [node.unprepare(claim) for claim in claims] == ["", "", ""]
    assert node.files() == set()


def test_claims_are_prepared_again_if_the_driver_would_do_it_otherwise(node: Node) -> None:
    claims = [node.claim(f"plain-{n}") for n in range(2)]
    driver = node.start()
    for claim in claims:
        assert node.prepare(claim) == ""
    (node.harness.folder / "suffix").write_text(" of today")
    driver.signal(signal.SIGHUP)
    expected = [["plain-0 of today"], ["plain-1 of today"]]
    wait_for("new files", lambda: [node.devices_in_cdi_file(c) for c in claims] == expected)
    assert node.prepare(claims[0]) == ""
    assert len(node.harness.calls()) == 4


def test_a_failed_repeated_prepare_keeps_the_devices_of_a_running_pod(node):
    driver = node.start()
    claim, barrier = node.claim("slow-a"), node.harness.barrier("a")
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        running = pool.submit(node.prepare, claim)
        open_barrier(barrier)
        assert running.result() == ""
    before = node.files()

    (node.harness.folder / "suffix").write_text(" of today")
    driver.signal(signal.SIGHUP)
    barrier.write_text("the card does not answer")
    driver.wait_for("claim operation failed")

    assert node.harness.calls() == [f"prepare {claim.uid}"] * 2
    assert node.files() == before
    assert claim.uid in node.prepare(node.claim("slow-a"))
    barrier.unlink()
    barrier.write_text("it still does not")
    assert "it still does not" in node.prepare(claim), "the old edits are no answer"


def test_no_container_starts_with_an_absent_device_until_it_is_prepared_again(node):
    driver = node.start()
    claim = node.claim("plain-0")
    assert node.prepare(claim) == ""
    (node.harness.folder / "unplugged").touch()
    (node.harness.folder / "suffix").write_text(" in another slot")
    driver.signal(signal.SIGHUP)
    driver.wait_for("claim operation failed")
    assert cdi.is_blocked(json.loads(node.harness.cdi_file(claim.uid).read_text()))

    driver.stop()
    (node.harness.folder / "suffix").unlink()
    (node.harness.folder / "unplugged").unlink()
    node.start()
    assert node.prepare(claim) == ""
    assert node.devices_in_cdi_file(claim) == ["plain-0"]


def test_the_status_of_a_claim_follows_what_prepare_returns(node):
    driver = node.start()
    claim = node.claim("described-0", "plain-0")
    path = f"/apis/resource.k8s.io/v1/namespaces/default/resourceclaims/{claim.name}"

    def has_data(*expected):
        def data():
            entries = node.cluster.api("GET", path)["status"].get("devices") or ()
            return [(entry["device"], entry["data"]["suffix"]) for entry in entries]

        wait_for(f"the data {expected}", lambda: data() == [("described-0", e) for e in expected])

    def change(suffix):
        (node.harness.folder / "suffix").write_text(suffix)
        driver.signal(signal.SIGHUP)

    assert node.prepare(claim) == ""
    has_data("")
    change("none")
    has_data()
    change("new")
    has_data("new")
    node.cluster.api("PATCH", f"{path}/status", {"status": {"devices": None}})
    assert node.prepare(claim) == ""
    has_data("new")
    assert node.unprepare(claim) == ""
    has_data()


@pytest.mark.parametrize("repeats", [False, True])
def test_a_repeated_call_reaches_the_vendor_only_on_request(node, repeats):
    node.start(*["--repeat-calls"] * repeats)
    claim, unknown = node.claim("plain-0"), node.claim("plain-1")
    for call in (node.prepare, node.prepare, node.unprepare, node.unprepare):
        assert call(claim) == ""
    assert [node.unprepare(unknown), node.unprepare(unknown)] == ["", ""]
    once = [f"prepare {claim.uid}", f"unprepare {claim.uid}", f"unprepare {unknown.uid}"]
    assert node.harness.calls() == [call for call in once for _ in range(1 + repeats)]


def test_a_claim_that_is_prepared_again_keeps_the_counters_of_a_removed_device(node):
    driver = node.start("--option=card=yes")
    whole = node.claim("part-whole")
    assert node.prepare(whole) == ""
    driver.stop()
    node.reboot()
    (node.harness.folder / "hidden").write_text("part-whole")
    (node.harness.plugin_dir / "published.json").unlink(missing_ok=True)
    node.start("--option=card=yes")
    assert node.prepare(whole) == ""
    record = checkpoints.decode(node.harness.checkpoint(whole.uid).read_bytes())
    assert [device.device for device in record.hardware] == ["part-whole"]


def test_claims_of_a_driver_without_records_are_kept(node: Node) -> None:
    """Drivers wrote only CDI files at first."""
    claims = [node.claim(f"plain-{n}") for n in range(2)]
    first = node.start()
    names = [node.device_ids(claim) for claim in claims]
    first.kill()
    shutil.rmtree(node.harness.plugin_dir / "claims")
    node.start()
    assert "plain-0 is in use" in node.prepare(node.claim("plain-0"))
    assert node.unprepare(claims[1]) == ""
    wait_for("a record", node.harness.checkpoint(claims[0].uid).exists)
    assert node.device_ids(claims[0]) == names[0]
    assert node.unprepare(claims[0]) == ""
    assert node.files() == set()


@pytest.mark.slow
@pytest.mark.parametrize("loss", ["of records", "of content"])
def test_claims_that_share_a_device_are_recovered_without_their_records(
    node: Node, loss: str
) -> None:
    shares = [f"{n}0000000-0000-0000-0000-000000000000" for n in range(3)]
    claims = [node.claim(AllocatedDevice("plain-0", VENDOR, share=share)) for share in shares]
    first = node.start()
    names = [node.device_ids(claim) for claim in claims[:2]]
    first.kill()
    for claim in claims[:2]:
        if loss == "of records":
            node.harness.checkpoint(claim.uid).unlink()
        else:  # as after a power failure
            node.harness.checkpoint(claim.uid).write_bytes(b"")
            node.harness.cdi_file(claim.uid).unlink()
    (node.harness.cdi / f"{node.harness.cdi_file(claims[0].uid).stem}_copy.json").write_text("{}")

    node.start()

    wait_for("the next claim is prepared", lambda: node.prepare(claims[2]) == "")
    assert [node.device_ids(claim) for claim in claims[:2]] == names


@pytest.mark.slow
def test_two_instances_do_not_prepare_the_same_device(node: Node) -> None:
    """As in a rolling update."""
    for pod in ("old", "new"):
        node.start(f"--pod-uid={pod}")
    first, second = node.claim("plain-0"), node.claim("plain-0")
    assert node.prepare(first, "old") == ""
    assert first.uid in node.prepare(second, "new")
    assert node.unprepare(first, "new") == ""
    assert node.prepare(second, "old") == ""

    rivals = [(node.claim("plain-1"), pod) for pod in ("old", "new") * 10]
    with concurrent.futures.ThreadPoolExecutor(20) as pool:
        errors = list(pool.map(node.prepare, *zip(*rivals, strict=True)))
    assert errors.count("") <= 1
    assert len(node.files()) == 2 + 2 * errors.count("")


def test_a_late_prepare_of_the_old_instance_runs_neither_beside_nor_after_the_new(
    node: Node,
) -> None:
    old = node.start("--pod-uid=old")
    node.start("--pod-uid=new")
    claim, barrier = node.claim("slow-a"), node.harness.barrier("a")
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        running = pool.submit(node.prepare, claim, "new")
        wait_for("the new instance calls the vendor", node.harness.calls)
        assert "the kubelet will retry" in node.prepare(claim, "old", timeout=2.0)
        old.signal(signal.SIGSTOP)
        open_barrier(barrier)
        assert running.result() == ""
    assert node.unprepare(claim, "new") == ""
    old.signal(signal.SIGCONT)

    assert node.unprepare(claim, "old") == "", "it waits for the late prepare"
    assert node.harness.calls() == [f"prepare {claim.uid}", *[f"unprepare {claim.uid}"] * 2]
    assert node.files() == set()


def test_a_device_can_be_released_by_deleting_the_files_of_its_claim(node: Node) -> None:
    """For claims that the kubelet has forgotten."""
    node.start()
    first, second = node.claim("plain-0"), node.claim("plain-0")
    assert node.prepare(first) == ""
    node.harness.checkpoint(first.uid).unlink()
    node.harness.cdi_file(first.uid).unlink()
    wait_for("the device is free", lambda: node.prepare(second) == "")


def test_a_record_with_unknown_and_missing_fields_is_used(node: Node) -> None:
    """As written by another release; the checksum is that of the stored bytes."""
    claim = node.claim("plain-0")
    first = node.start()
    names = node.device_ids(claim)
    first.stop()
    node.reboot()
    path = node.harness.checkpoint(claim.uid)

    def change(data: dict[str, Any]) -> None:
        data |= {"future": {"a": [1]}}
        data["claim"]["future"] = "b"
        del data["bootID"]

    rewrite(path, change)
    node.start()

    wait_for("the claim is prepared again", node.harness.cdi_file(claim.uid).exists)
    assert node.device_ids(claim) == names
    data = json.loads(path.read_bytes().splitlines()[1])
    assert data["future"] == {"a": [1]}
    assert data["claim"]["future"] == "b"
    assert node.unprepare(claim) == ""


def test_a_record_of_this_format_can_always_be_read(node: Node) -> None:
    """The file in tests/data is never changed, so later releases must read it."""
    uid = "11111111-2222-3333-4444-555555555555"
    node.start().stop()
    shutil.copy(DATA / "claim-record-1.json", node.harness.checkpoint(uid))
    # It would say that the claim does not exist.
    node.harness.credentials = kubeconfig.write(node.harness.folder / "no-api-server")
    node.start()
    wait_for("the claim is prepared again", node.harness.cdi_file(uid).exists)
    assert node.unprepare(Claim("default", "train", uid)) == ""
    assert node.harness.calls()[-1] == f"unprepare {uid}"


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("damage", ["empty", "half", "flipped", "version"])
@pytest.mark.parametrize("with_cdi_file", [True, False])
def test_a_damaged_record_is_replaced_and_holds_its_devices(
    node: Node, damage: str, with_cdi_file: bool
) -> None:
    claim, other = node.claim("plain-0"), node.claim("plain-0")
    first = node.start()
    names = node.device_ids(claim)
    first.kill()
    path = node.harness.checkpoint(claim.uid)
    good = path.read_bytes()
    bad = {
        "empty": b"",
        "half": good[: len(good) // 2],
        "flipped": good.replace(b"plain-0", b"plain-1", 1),
        "version": good.replace(b'"version": 1', b'"version": 9'),
    }[damage]
    path.write_bytes(bad)
    if not with_cdi_file:
        node.harness.cdi_file(claim.uid).unlink()

    driver = node.start()

    assert "the kubelet will retry" in node.prepare(other)
    assert path.with_suffix(".damaged").read_bytes() == bad
    wait_for("the claim has a new record", path.exists)
    driver.wait_for("claim record damaged")
    assert claim.uid in node.prepare(other)
    assert node.device_ids(claim) == names
    wait_for("an Event", lambda: "ClaimRecordDamaged" in node.event_reasons())
    assert node.unprepare(claim) == ""
    assert node.files() == set()
    assert node.prepare(other) == ""


@pytest.mark.slow
def test_only_claims_that_are_certainly_gone_are_orphans(node: Node) -> None:
    deleted, replaced, normal, *unknown = (node.claim(f"plain-{n}") for n in range(6))
    make_node(node.cluster, node.harness.node)
    node.harness.credentials = driver_kubeconfig(node.cluster, node.harness.node)
    driver = node.start()
    assert not any(map(node.prepare, (deleted, replaced, normal, *unknown)))
    driver.stop()
    path = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims"
    spec = node.cluster.api("DELETE", f"{path}/{replaced.name}")["spec"]
    node.cluster.api("POST", path, {"metadata": {"name": replaced.name}, "spec": spec})
    node.claims.delete(deleted.name)
    before = node.files()
    with contextlib.closing(FaultProxy(node.harness.credentials, node.harness.folder)) as proxy:

        def fail(name: str, status: int) -> None:
            node.claims.delete(name)
            proxy.add(lambda call: call.path.endswith(name), status=status)

        for claim, status in zip(unknown, (500, 403, 404), strict=True):
            fail(claim.name, status)
        flags = f"--kubeconfig={proxy.kubeconfig}", "--orphan-interval=0.2"
        driver = node.start(*flags, "--http-address=127.0.0.1:0", "--log-level=debug")
        wait_for("the metric", lambda: "dra_driver_orphaned_claims 2" in driver.get("/metrics")[1])
        wait_for("an Event", lambda: "ClaimOrphaned" in node.event_reasons())
        assert "must serve resource.k8s.io/v1" in node.prepare(unknown[2])
        driver.stop()
        assert node.files() == before

        driver = node.start(*flags, "--on-orphan=unprepare")
        left = {name for name in before if deleted.uid not in name and replaced.uid not in name}
        wait_for("both are unprepared", lambda: node.files() == left)
        wait_for("the device is free", lambda: node.prepare(node.claim("plain-0")) == "")
        driver.stop()


def test_the_cdi_folder_can_be_a_link_with_a_trailing_slash(node: Node) -> None:
    node.harness.cdi.mkdir()
    (node.harness.folder / "link").symlink_to(node.harness.cdi)
    node.start(f"--cdi-dir={node.harness.folder}/link/")
    claim = node.claim("plain-0")
    assert node.prepare(claim) == ""
    assert node.devices_in_cdi_file(claim) == ["plain-0"]
