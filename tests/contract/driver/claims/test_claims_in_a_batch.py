"""Calls with several claims, each of which succeeds or fails on its own."""

from __future__ import annotations

import concurrent.futures
import json
import re
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from dra_protos import dra_v1_pb2, dra_v1_pb2_grpc
from dra_testing.driver.kubelet import Claim, channel
from dra_testing.driver.node_folders import (
    VENDOR,
    VENDOR_PROGRAM,
    AllocatedDevice,
    Claims,
    DriverHarness,
    SilentServer,
    open_barrier,
)
from dra_testing.programs.metric_values import scraped
from dra_testing.programs.program import Program, serving
from dra_testing.sample_drivers.vendor_driver import SECRET
from testcluster import kubeconfig
from testcluster.polling import slowdown, wait_for

if TYPE_CHECKING:
    from testcluster.cluster import Cluster

pytestmark = pytest.mark.any_cluster

Start = Callable[..., Program]
OTHER = "other.example.com"


@pytest.fixture(scope="module")
def harness(control_plane: Cluster) -> Iterator[DriverHarness]:
    """A driver of simulated GPUs that several tests share."""
    with tempfile.TemporaryDirectory(prefix="drv") as folder:
        made = DriverHarness(Path(folder), control_plane.kubeconfig)
        with Program(made.arguments(), made.folder / "log") as driver:
            driver.wait_for("serving")
            yield made


@pytest.fixture
def make(control_plane: Cluster) -> Iterator[Callable[..., Claim]]:
    """``make(place, AllocatedDevice, …)``: a claim with this allocation."""
    made: list[tuple[DriverHarness, Claims, Claim]] = []

    def make(at: DriverHarness, *results: AllocatedDevice) -> Claim:
        claims = Claims(control_plane, at.node)
        claim = claims.make(results or None)
        made.append((at, claims, claim))
        return claim

    yield make
    for at, claims, claim in made:
        if at.service().exists():  # a driver that other tests use, too
            at.kubelet().unprepare(claim)
        claims.delete_all()


def devices(answer: Any) -> list[tuple[str, str, list[str]]]:
    return [(d.pool_name, d.device_name, list(d.request_names)) for d in answer.devices]


def assert_plain(error: str) -> None:
    """The error has no details of Python and no secrets."""
    assert error
    assert "\n" not in error
    for trace in (
        "Traceback",
        'File "',
        ".py",
        " object at 0x",
        "Error(",
        SECRET,
    ):
        assert trace not in error, error


@pytest.mark.parametrize("version", ["v1", "v1beta1"])
def test_each_claim_of_a_call_has_its_own_result(
    harness: DriverHarness, make: Callable[..., Claim], version: str
) -> None:
    good = make(harness, AllocatedDevice("gpu-0"))
    unknown = make(harness, AllocatedDevice("gpu-999"))
    mixed = make(harness, AllocatedDevice("gpu-1"), AllocatedDevice("nic-0", OTHER, "nic"))
    unallocated = make(harness)
    gone = Claim("default", "no-such-claim", str(uuid.uuid4()))
    reborn = good._replace(uid=str(uuid.uuid4()))
    foreign = make(harness, AllocatedDevice("nic-1", OTHER))
    asked = [good, unknown, mixed, unallocated, gone, reborn, foreign]

    answers = harness.kubelet().prepare(*asked, version=version)

    assert sorted(answers) == sorted(claim.uid for claim in asked)
    assert devices(answers[good.uid]) == [(harness.node, "gpu-0", ["gpu"])]
    assert devices(answers[mixed.uid]) == [(harness.node, "gpu-1", ["gpu"])]
    assert devices(answers[foreign.uid]) == []
    for claim in (good, mixed, foreign):
        assert answers[claim.uid].error == ""
    reasons = {
        unknown: f"pool '{harness.node}' has no device 'gpu-999'",
        unallocated: "is not allocated",
        gone: "does not exist",
        reborn: f"was deleted; a new claim with the same name has UID {good.uid}",
    }
    for claim, reason in reasons.items():
        answer = answers[claim.uid]
        assert_plain(answer.error)
        assert reason in answer.error
        assert f"{claim.namespace}/{claim.name} (UID {claim.uid})" in answer.error
        assert devices(answer) == []
    assert [c for c in asked if harness.cdi_file(c.uid).exists()] == [good, mixed]


def test_each_device_has_its_own_cdi_id(harness: DriverHarness, make: Callable[..., Claim]) -> None:
    claim = make(
        harness,
        AllocatedDevice("gpu-0"),
        AllocatedDevice("gpu-1"),
        AllocatedDevice("gpu-1", request="two"),
    )

    answer = harness.kubelet().prepare(claim)[claim.uid]

    ids = [list(device.cdi_device_ids) for device in answer.devices]
    document = json.loads(harness.cdi_file(claim.uid).read_text())
    assert ids == [[f"{document['kind']}={entry['name']}"] for entry in document["devices"]]
    assert len({identifier for (identifier,) in ids}) == 3
    # A repeated call returns the same.
    assert harness.kubelet().prepare(claim)[claim.uid] == answer


def test_devices_have_the_name_of_the_main_request(
    harness: DriverHarness, make: Callable[..., Claim]
) -> None:
    claim = make(
        harness,
        AllocatedDevice("gpu-3", request="gpu/small"),
        AllocatedDevice("gpu-4", request="more"),
    )

    answer = harness.kubelet().prepare(claim)[claim.uid]

    assert devices(answer) == [(harness.node, "gpu-3", ["gpu"]), (harness.node, "gpu-4", ["more"])]


def test_only_v1_has_share_ids(harness: DriverHarness, make: Callable[..., Claim]) -> None:
    shares = [str(uuid.uuid4()) for _ in range(2)]
    claim = make(
        harness,
        *(AllocatedDevice("gpu-0", share=share) for share in shares),
        AllocatedDevice("gpu-1"),
    )

    v1 = harness.kubelet().prepare(claim, version="v1")[claim.uid]
    v1beta1 = harness.kubelet().prepare(claim, version="v1beta1")[claim.uid]

    assert [device.share_id for device in v1.devices] == [*shares, ""]
    assert [device.HasField("share_id") for device in v1.devices] == [True, True, False]
    # Not even as an unknown field.
    assert not any(share.encode() in v1beta1.SerializeToString() for share in shares)
    assert devices(v1) == devices(v1beta1)
    ids = {identifier for device in v1.devices for identifier in device.cdi_device_ids}
    assert len(ids) == 3


def test_a_claim_that_is_twice_in_a_call_is_prepared_once(
    vendor: DriverHarness, make: Callable[..., Claim], start_driver: Start
) -> None:
    serving(start_driver(*vendor.vendor_arguments(), **VENDOR_PROGRAM))
    claim = make(vendor, AllocatedDevice("plain-0", VENDOR))

    answers = vendor.kubelet().prepare(claim, claim, claim)

    assert {uid: answer.error for uid, answer in answers.items()} == {claim.uid: ""}
    assert len(answers[claim.uid].devices) == 1
    assert vendor.calls() == [f"prepare {claim.uid}"]
    answers = vendor.kubelet().unprepare(claim, claim)
    assert {uid: answer.error for uid, answer in answers.items()} == {claim.uid: ""}


@pytest.mark.parametrize("version", ["v1", "v1beta1"])
def test_a_bug_in_a_driver_fails_only_that_claim_without_details(
    vendor: DriverHarness, make: Callable[..., Claim], start_driver: Start, version: str
) -> None:
    driver = serving(start_driver(*vendor.vendor_arguments(), **VENDOR_PROGRAM))
    fine = [make(vendor, AllocatedDevice(f"plain-{n}", VENDOR)) for n in range(2)]
    wrong = {
        kind: make(vendor, AllocatedDevice(f"{kind}-0", VENDOR))
        for kind in ("bug", "none", "few", "odd")
    }

    answers = vendor.kubelet().prepare(fine[0], *wrong.values(), fine[1], version=version)

    assert len(answers) == 6
    assert [answers[claim.uid].error for claim in fine] == ["", ""]
    errors = {kind: answers[claim.uid].error for kind, claim in wrong.items()}
    for error in errors.values():
        assert_plain(error)
    assert errors["bug"].endswith(": the driver failed unexpectedly (ValueError), see its log")
    assert "returned 0 items for 1 allocated device" in errors["few"]
    assert {path.name for path in vendor.cdi.iterdir()} == {
        vendor.cdi_file(c.uid).name for c in fine
    }
    (record,) = [r for r in driver.events("claim operation failed") if r["uid"] == wrong["bug"].uid]
    assert record["level"] == "error"
    assert record["exception"]


def test_a_driver_that_raises_system_exit_fails_only_that_claim(
    vendor: DriverHarness, make: Callable[..., Claim], start_driver: Start
) -> None:
    driver = serving(start_driver(*vendor.vendor_arguments(), **VENDOR_PROGRAM))
    fine, wrong = (
        make(vendor, AllocatedDevice("plain-0", VENDOR)),
        make(vendor, AllocatedDevice("exit-0", VENDOR)),
    )

    answers = vendor.kubelet().prepare(fine, wrong)

    assert answers[fine.uid].error == ""
    assert_plain(answers[wrong.uid].error)
    assert "SystemExit" in answers[wrong.uid].error
    assert driver.process.poll() is None


def test_an_error_that_is_not_utf_8_fails_only_that_claim(
    vendor: DriverHarness, make: Callable[..., Claim], start_driver: Start
) -> None:
    """An error of a vendor may contain such a file name."""
    serving(start_driver(*vendor.vendor_arguments(), **VENDOR_PROGRAM))
    fine, wrong = (
        make(vendor, AllocatedDevice("plain-0", VENDOR)),
        make(vendor, AllocatedDevice("surrogate-0", VENDOR)),
    )

    answers = vendor.kubelet().prepare(fine, wrong)

    assert answers[fine.uid].error == ""
    assert re.search(r"cannot read /dev/x-.+y$", answers[wrong.uid].error)


def test_values_of_variables_are_not_logged(
    vendor: DriverHarness, make: Callable[..., Claim], start_driver: Start
) -> None:
    """A traceback is logged, but local variables may contain credentials."""
    driver = serving(start_driver(*vendor.vendor_arguments(), **VENDOR_PROGRAM))
    claim = make(vendor, AllocatedDevice("bug-local", VENDOR))

    vendor.kubelet().prepare(claim)

    record = driver.wait_for("claim operation failed")
    (exception,) = record["exception"]
    assert exception["exc_type"] == "ValueError"
    assert exception["frames"]
    assert not any(frame.get("locals") for frame in exception["frames"])


@pytest.mark.slow
@pytest.mark.slow
def test_without_an_api_server_prepare_fails_soon_and_unprepare_succeeds(
    short_path: Path, start_driver: Start
) -> None:
    harness = DriverHarness(short_path)
    serving(start_driver(*harness.arguments()))
    claims = [Claim("default", f"claim-{n}", str(uuid.uuid4())) for n in range(3)]
    harness.cdi_file(claims[0].uid).write_text("{}")  # as from before the API server went away
    before = time.monotonic()

    first, second = (harness.kubelet().prepare(*claims) for _ in range(2))
    undone = harness.kubelet().unprepare(*claims)

    assert time.monotonic() - before < 5.0 * slowdown()
    assert sorted(first) == sorted(claim.uid for claim in claims)
    for uid, answer in first.items():
        assert_plain(answer.error)
        assert "Connection refused" in answer.error
        assert second[uid].error == answer.error  # so that events about it are counted as one
    assert {answer.error for answer in undone.values()} == {""}
    assert not harness.cdi_file(claims[0].uid).exists()


@pytest.mark.slow
def test_prepare_ends_in_time_although_the_api_server_does_not_answer(
    short_path: Path, start_driver: Start
) -> None:
    server = SilentServer()
    harness = DriverHarness(short_path, kubeconfig.write(short_path / "kubeconfig", server.url))
    serving(start_driver(*harness.arguments()))
    claims = [Claim("default", f"claim-{n}", str(uuid.uuid4())) for n in range(3)]

    answers = harness.kubelet().prepare(*claims, timeout=3.0)
    undone = harness.kubelet().unprepare(Claim("default", "other", "some-uid"))

    assert sorted(answers) == sorted(claim.uid for claim in claims)
    for answer in answers.values():
        assert answer.error.endswith("still running; the kubelet will retry")
    assert undone["some-uid"].error == ""
    server.close()


def test_unprepare_succeeds_for_unknown_claims(
    harness: DriverHarness, make: Callable[..., Claim]
) -> None:
    known = make(harness, AllocatedDevice("gpu-0"))
    unknown = Claim("default", "never-seen", str(uuid.uuid4()))
    harness.kubelet().prepare(known)

    for version in ("v1", "v1beta1"):
        answers = harness.kubelet().unprepare(known, unknown, version=version)
        assert {uid: answer.error for uid, answer in answers.items()} == {
            known.uid: "",
            unknown.uid: "",
        }
    assert not harness.cdi_file(known.uid).exists()


def test_an_invalid_uid_fails_only_that_claim(
    harness: DriverHarness, make: Callable[..., Claim]
) -> None:
    good = make(harness, AllocatedDevice("gpu-0"))
    bad = ["", "../../escape", "a/b", "x" * 129]

    prepared = harness.kubelet().prepare(good, *(Claim("default", "claim", uid) for uid in bad))
    undone = harness.kubelet().unprepare(good, *(Claim("default", "claim", uid) for uid in bad))

    for answers in (prepared, undone):
        assert sorted(answers) == sorted([good.uid, *bad])
        assert answers[good.uid].error == ""
        for uid in bad:
            assert_plain(answers[uid].error)
            assert "UID" in answers[uid].error


@pytest.mark.slow
def test_a_repeated_prepare_joins_the_running_one(
    vendor: DriverHarness, make: Callable[..., Claim], start_driver: Start
) -> None:
    serving(start_driver(*vendor.vendor_arguments(), **VENDOR_PROGRAM))
    slow, quick = (
        make(vendor, AllocatedDevice("slow-a", VENDOR)),
        make(vendor, AllocatedDevice("plain-0", VENDOR)),
    )
    barrier = vendor.barrier("a")

    # The first call times out, and the kubelet retries.
    answers = vendor.kubelet().prepare(slow, quick, timeout=2.0)
    assert answers[slow.uid].error.endswith("still running; the kubelet will retry")
    assert answers[quick.uid].error == ""
    # Each call has another claim after the slow one, which shows that the call has arrived.
    others = [make(vendor, AllocatedDevice(f"plain-{n}", VENDOR)) for n in range(1, 9)]
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        again = [pool.submit(vendor.kubelet().prepare, slow, other) for other in others]
        wait_for(
            "all have joined",
            lambda: {f"prepare {other.uid}" for other in others} <= {*vendor.calls()},
        )
        assert vendor.kubelet().prepare(quick)[quick.uid].error == ""
        open_barrier(barrier)
        joined = {call.result()[slow.uid].SerializeToString() for call in again}

    assert len(joined) == 1
    assert vendor.calls().count(f"prepare {slow.uid}") == 1
    assert vendor.cdi_file(slow.uid).exists()


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_driver_that_hangs_keeps_no_call_waiting(
    vendor: DriverHarness, make: Callable[..., Claim], start_driver: Start
) -> None:
    arguments = vendor.vendor_arguments("--claim-timeout=1")
    serving(start_driver(*arguments, **VENDOR_PROGRAM))
    slow, quick = (
        make(vendor, AllocatedDevice("slow-a", VENDOR)),
        make(vendor, AllocatedDevice("plain-0", VENDOR)),
    )
    barrier = vendor.barrier("a")
    kubelet = vendor.kubelet()

    began = time.monotonic()
    first = kubelet.prepare(slow, quick, timeout=45.0)
    again = kubelet.prepare(slow, timeout=45.0)
    undone = kubelet.unprepare(slow, timeout=2.0)
    assert time.monotonic() - began < 20.0 * slowdown(), "the limit counts, not the kubelet's"

    assert first[quick.uid].error == ""
    for answers in (first, again):
        assert answers[slow.uid].error.endswith("s, still running; the kubelet will retry")
    assert "an earlier call for this claim has not ended" in undone[slow.uid].error
    open_barrier(barrier)
    wait_for("it is prepared", lambda: kubelet.prepare(slow, timeout=5.0)[slow.uid].error == "")
    assert kubelet.unprepare(slow)[slow.uid].error == ""
    calls = [call for call in vendor.calls() if slow.uid in call]
    assert calls == [f"prepare {slow.uid}", f"unprepare {slow.uid}"]


@pytest.mark.slow
def test_an_unprepare_that_the_kubelet_gave_up_does_not_run_later(
    vendor: DriverHarness, make: Callable[..., Claim], start_driver: Start
) -> None:
    """Prepare, unprepare, prepare: the claim stays prepared, even if the first one is slow."""
    serving(start_driver(*vendor.vendor_arguments(), **VENDOR_PROGRAM))
    claim = make(vendor, AllocatedDevice("slow-a", VENDOR))
    barrier = vendor.barrier("a")
    kubelet = vendor.kubelet()

    first = kubelet.prepare(claim, timeout=1.5)[claim.uid]
    undone = kubelet.unprepare(claim, timeout=1.5)[claim.uid]
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        last = pool.submit(kubelet.prepare, claim, timeout=20.0)
        joined = kubelet.prepare(claim, timeout=1.5)[claim.uid]  # the last one is there by now
        with barrier.open("wb"):
            barrier.unlink()
            barrier.write_bytes(b"")  # nobody has to wait any more
        answer = last.result(25)[claim.uid]

    for early in (first, undone, joined):
        assert "the kubelet will retry" in early.error
    assert answer.error == ""
    assert vendor.calls() == [f"prepare {claim.uid}"]
    assert vendor.cdi_file(claim.uid).exists()


def test_130_calls_that_hang_leave_the_driver_alive(
    vendor: DriverHarness, make: Callable[..., Claim], start_driver: Start
) -> None:
    arguments = vendor.vendor_arguments(
        "--http-address=127.0.0.1:0", "--claim-timeout=44", "--log-level=debug"
    )
    driver = serving(start_driver(*arguments, **VENDOR_PROGRAM))
    slow, barrier = make(vendor, AllocatedDevice("slow-a", VENDOR)), vendor.barrier("a")
    named = dra_v1_pb2.Claim(namespace=slow.namespace, name=slow.name, uid=slow.uid)
    request = dra_v1_pb2.NodePrepareResourcesRequest(claims=[named])
    with channel(vendor.service()) as opened:
        prepare = dra_v1_pb2_grpc.DRAPluginStub(opened).NodePrepareResources
        calls = [prepare.future(request, timeout=45.0) for _ in range(130)]
        try:
            # It follows the others on their connection.
            assert not prepare(dra_v1_pb2.NodePrepareResourcesRequest(), timeout=45.0).claims
            wait_for("the vendor's call hangs", vendor.calls)
            assert driver.get("/healthz")[0] == 200
            assert not any(call.done() for call in calls)
        finally:
            open_barrier(barrier)
        assert [call.result().claims[slow.uid].error for call in calls] == [""] * 130

    def counted(operation: str) -> float:
        return scraped(driver, "dra_driver_")[f"claim_operation_seconds_count/{operation}/done"]

    # The calls share an operation, except those that gRPC hands over only after the barrier opened.
    assert wait_for("the histogram", lambda: counted("prepare")) < len(calls)
    vendor.kubelet().unprepare(slow)
    wait_for("the histogram of unprepare", lambda: counted("unprepare") == 1)
