"""retention: removed devices stay published with a taint while claims use them."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from dra_core import wire
from dra_core.claims import cdi
from dra_core.claims.container_edits import ContainerEdits
from dra_core.claims.exclusivity import Hardware
from dra_core.errors import ApiForbidden, ApiInvalid, ApiUnavailable, StorageError
from dra_core.model.claims import AllocationResult
from dra_core.model.devices import REMOVED_ATTRIBUTE, Counter, CounterConsumption, Device, DeviceId
from dra_core.model.nodes import NodeSelector, NodeSelectorRequirement, NodeSelectorTerm
from dra_core.model.slices import CounterSet, Nodes, Pool
from dra_core.model.taints import DeviceTaint
from dra_core.names import ClaimUID, DeviceName, PoolName
from dra_core.quantity import Quantity
from dra_driver.linux import files
from dra_driver.publishing.discovery import DiscoveryResult
from dra_driver.publishing.retention import PublishedFile
from dra_driver.publishing.rules import removed_devices
from dra_driver.publishing.usage import CHECK_INTERVAL
from dra_testing.driver.publisher_in_memory import DRIVER, NODE, PublisherInMemory, device, pool

TAINT = f"{DRIVER}/removed"


def identity(pool: str, name: str) -> DeviceId:
    return DeviceId(DRIVER, PoolName(pool), DeviceName(name))


def counters(**values: str) -> dict[str, Counter]:
    return {name: Counter(Quantity.parse(value)) for name, value in values.items()}


@pytest.fixture
def harness(tmp_path: Path) -> PublisherInMemory:
    return PublisherInMemory(PublishedFile(tmp_path / "published.json", DRIVER, NODE))


def tainted(harness: PublisherInMemory) -> list[str]:
    """Devices with the taint, as pool/device."""
    specs = [item["spec"] for item in harness.api.items.values()]
    return [
        f"{spec['pool']['name']}/{found['name']}"
        for spec in specs
        for found in spec.get("devices", ())
        if TAINT in [taint["key"] for taint in found.get("taints", ())]
    ]


def test_a_removed_device_stays_while_it_is_allocated(harness: PublisherInMemory) -> None:
    harness.publish(pool("a", "x", "y"))
    harness.allocated = {identity("a", "x")}
    assert harness.publish(pool("a", "y")) == CHECK_INTERVAL
    assert harness.api.names("a") == ["y", "x"]
    assert tainted(harness) == ["a/x"]
    harness.allocated = set()
    harness.now += CHECK_INTERVAL
    harness.step()
    assert harness.api.names("a") == ["y"]


def test_pods_of_a_removed_device_are_evicted_after_the_time_of_the_pool(
    harness: PublisherInMemory,
) -> None:
    def effects() -> list[str]:
        (item,) = harness.api.items.values()
        return [t["effect"] for d in item["spec"]["devices"] for t in d.get("taints", ())]

    harness.publish(pool("a", "x", "y"))
    harness.allocated = {identity("a", "x")}
    harness.publish(replace(pool("a", "y"), evict_after=lambda _: 60.0))
    assert effects() == ["NoSchedule"]
    harness.now += 60.0
    harness.step()
    assert effects() == ["NoExecute", "NoSchedule"]
    harness.publish(pool("a", "x", "y"))
    assert effects() == []


def test_a_retained_device_has_only_the_taint_of_the_present_reason(harness) -> None:
    def keys_after(result):
        harness.publisher.handle(result)
        harness.step()
        (item,) = harness.api.items.values()
        return [t["key"] for d in item["spec"]["devices"] for t in d.get("taints", ())]

    unregistered = ["dragoman.internal/unregistered"]
    harness.publish(pool("a", "x"))
    harness.allocated = {identity("a", "x")}
    assert keys_after(DiscoveryResult()) == [TAINT]
    harness.publisher.limit_to_devices_in_use(True)
    assert keys_after(DiscoveryResult()) == [TAINT, *unregistered]
    assert keys_after(DiscoveryResult((pool("a", "x"),))) == unregistered
    harness.publisher.limit_to_devices_in_use(False)
    assert keys_after(DiscoveryResult(error="after the registration")) == []
    assert keys_after(DiscoveryResult()) == [TAINT]


def test_a_device_in_use_of_an_older_generation_stays() -> None:
    """A pool may be incomplete after a crash."""
    harness = PublisherInMemory()
    harness.publish(pool("a", *(f"d-{n}" for n in range(129))))
    harness.api.items[min(harness.api.items)]["spec"]["pool"]["generation"] = 2
    harness.start()
    harness.prepared = {"d-128"}
    harness.publish(pool("a", "d-0"))
    assert harness.api.names("a") == ["d-0", "d-128"]


def test_devices_of_different_pools_can_have_the_same_name(harness: PublisherInMemory) -> None:
    harness.publish(pool("a", "x"), pool("b", "x"))
    harness.allocated = {identity("a", "x")}
    harness.publish(pool("a", "x"), pool("b"))
    assert harness.api.names("b") == []
    harness.publish(pool("b"))
    assert tainted(harness) == ["a/x"]


def test_a_device_that_is_allocated_while_it_is_removed_comes_back(
    harness: PublisherInMemory,
) -> None:
    """The scheduler may not have seen the change of the slice."""
    harness.publish(pool("a", "x", "y"))
    harness.publish(pool("a", "y"))
    assert harness.api.names("a") == ["y"]
    harness.allocated = {identity("a", "x")}
    harness.now += CHECK_INTERVAL
    harness.step()
    assert tainted(harness) == ["a/x"]


def test_removed_devices_in_use_are_restored_after_slices_were_deleted(
    harness: PublisherInMemory,
) -> None:
    harness.publish(pool("a", "x", "y"))
    harness.allocated = {identity("a", "x")}
    harness.publish(pool("a", "y"))
    for restart in (False, True):
        harness.api.items.clear()
        if restart:
            harness.start()
        harness.relist()
        harness.publish(pool("a", "y"))
        assert harness.api.names("a") == ["y", "x"], restart
        assert tainted(harness) == ["a/x"]


def test_a_record_that_was_removed_is_written_again(
    harness: PublisherInMemory, tmp_path: Path
) -> None:
    """For example with the folder of the driver, when a kubelet is reinstalled."""
    harness.allocated = {identity("a", "x")}
    harness.publish(pool("a", "x", "y"))
    harness.publish(pool("a", "x", "y"))
    (tmp_path / "published.json").unlink()
    harness.publish(pool("a", "x", "y"))
    harness.api.items.clear()
    harness.start()
    harness.relist()
    harness.publish(pool("a", "y"))
    assert tainted(harness) == ["a/x"]


def test_a_driver_that_stops_during_a_write_records_it(harness, monkeypatch) -> None:
    create = harness.api.create
    with monkeypatch.context() as patch:
        patch.setattr(harness.api, "create", lambda body: harness.publisher.stop() or create(body))
        harness.publish(pool("a", "x", "y"), pool("b", "z"))
    assert [item["spec"]["pool"]["name"] for item in harness.api.items.values()] == ["a"]
    harness.allocated = {identity("a", "x")}
    harness.api.items.clear()
    harness.start()
    harness.publish(pool("a", "y"))
    assert tainted(harness) == ["a/x"]


def test_a_record_that_missed_changes_of_taints_evicts_nobody(harness, tmp_path) -> None:
    """The first release with this file wrote it only when names or counters changed."""
    taints = (DeviceTaint("a/hot", "NoSchedule"), DeviceTaint("a/broken", "NoExecute"))
    harness.publish(pool("a", device("x", taints=taints), "y"))
    content = json.loads((tmp_path / "published.json").read_text())
    (tmp_path / "published.json").write_text(
        json.dumps({key: content[key] for key in ("version", "slices")})
    )
    harness.allocated = {identity("a", "x")}
    harness.api.items.clear()
    harness.start()
    harness.publish(pool("a", "y"))
    assert [t["key"] for t in harness.api.devices("a")[1]["taints"]] == ["a/hot", TAINT]


def test_the_record_gets_changed_attributes_within_a_minute(harness, tmp_path) -> None:
    for model in ("old", "new"):
        harness.publish(pool("a", device("x", attributes={"model": model})))
    harness.now += 60.0
    harness.step()
    assert '"new"' in (tmp_path / "published.json").read_text()


@pytest.mark.parametrize(
    "unpublishable",
    [{"attributes": {"n": 1.5}}, {"binds_to_node": True}],
    ids=["invalid", "withheld"],
)
def test_pods_of_a_device_that_is_still_reported_are_not_evicted(harness, unpublishable) -> None:
    harness.api.dropped = {"bindsToNode"}
    harness.publish(pool("a", "x"))
    harness.prepared = {"x"}
    harness.publish(pool("a", device("x", **unpublishable), evict_after=lambda _: 0.0))
    assert [t["effect"] for t in harness.api.devices("a")[0]["taints"]] == ["NoSchedule"]


def test_a_withheld_device_is_no_reason_to_list_claims_for_ever(harness) -> None:
    harness.api.dropped = {"taints"}
    harness.publish(pool("a", "x", "y"))
    for _ in range(200):
        harness.publish(pool("a", device("x", taints=(DeviceTaint("a/b", "NoSchedule"),)), "y"))
        harness.now += CHECK_INTERVAL
    assert harness.api.names("a") == ["y"]
    assert harness.claim_lists == 2


@pytest.mark.parametrize(
    ("given", "published"),
    [
        ([("a/b", "NoExecute", "ü" * 70 + "x" * 70)], [f"a/b={'x' * 63}:NoExecute"]),
        ([("a/b", "NoExecute", 79)], ["a/b=79:NoExecute"]),
        ([("a/b", "NoExecute", "!")], ["a/b:NoExecute"]),
        ([("GPU fell off", "NoExecute")], [f"{DRIVER}/GPU-fell-off:NoExecute"]),
        ([("", "NoSchedule")], [f"{DRIVER}/taint:NoSchedule"]),
        (
            [("a/b", "NoExecute"), *((f"a/n{n}", "None") for n in range(16))],
            ["a/b:NoExecute", *(f"a/n{n}:None" for n in range(1, 16))],
        ),
    ],
)
def test_invalid_taints_keep_their_effects(harness, given, published) -> None:
    harness.publish(pool("a", device("x", taints=tuple(DeviceTaint(*t) for t in given))))
    assert [str(t) for t in wire.device_from_json(harness.api.devices("a")[0]).taints] == published
    assert [note for note in harness.notes if note.startswith("DriverProblem: taints of device")]


def test_an_invalid_record_is_ignored(harness: PublisherInMemory, tmp_path: Path) -> None:
    harness.publish(pool("a", "x"))
    for content in ("", "{", "[]", '{"version": 2}', '{"version": 1, "slices": [{}]}'):
        (tmp_path / "published.json").write_text(content)
        harness.start()
        harness.publish(pool("a", "x"))
        assert harness.publisher.last_error == ""


def test_a_device_in_use_keeps_its_last_valid_form(harness: PublisherInMemory) -> None:
    """Whether validation or the server rejects the new form."""

    def check(body: Any) -> None:
        for index, found in enumerate(body["spec"].get("devices", ())):
            if "wrong" in found.get("attributes", {}):
                raise ApiInvalid("no", ((f"spec.devices[{index}]", "no"),))

    harness.api.check = check
    harness.publish(pool("a", device("x", attributes={"n": 1}), "y"))
    harness.allocated = {identity("a", "x")}
    for attributes in ({"n": 1.5}, {"wrong": True}):
        harness.publish(pool("a", device("x", attributes=attributes), "y"))
        assert harness.api.names("a") == ["y", "x"]
        assert tainted(harness) == ["a/x"]
        (item,) = harness.api.items.values()
        assert item["spec"]["devices"][1]["attributes"] == {"n": {"int": 1}}
    harness.publish(pool("a", device("x", attributes={"n": 2}), "y"))
    assert tainted(harness) == []


def test_a_device_in_use_that_the_server_rejects_does_not_block_others(
    harness: PublisherInMemory,
) -> None:
    harness.publish(pool("a", device("x", attributes={"n": 1}), "y"))
    harness.allocated = {identity("a", "x")}

    def check(body: Any) -> None:
        for index, found in enumerate(body["spec"].get("devices", ())):
            if found["name"] == "x":
                raise ApiInvalid("no", ((f"spec.devices[{index}]", "no"),))

    harness.api.check = check
    for serial in range(3):
        harness.publish(pool("a", device("x", attributes={"n": 2}), "y", f"z-{serial}"))
        assert harness.api.names("a") == ["y", f"z-{serial}"]
        assert harness.publisher.last_error == ""


def test_a_removed_device_in_use_is_published_without_taint_if_taints_are_unavailable(
    harness: PublisherInMemory,
) -> None:
    harness.publish(pool("a", "x", "y"))
    harness.api.dropped = {"taints"}
    harness.allocated = {identity("a", "x")}
    harness.publish(pool("a", "y"))
    assert harness.api.names("a") == ["y", "x"]
    assert tainted(harness) == []


def test_removed_devices_in_use_still_consume_counters(harness: PublisherInMemory) -> None:
    """Even if the driver renames its counters."""

    def slot(name: str, counter: str) -> Device:
        taken = CounterConsumption("gpu", counters(**{counter: "2"}))
        return device(name, consumes_counters=(taken,))

    old = CounterSet("gpu", counters(slots="4"))
    new = CounterSet("gpu", counters(memory="4"))
    harness.publish(pool("a", slot("x", "slots"), slot("y", "slots"), shared_counters=(old,)))
    harness.allocated = {identity("a", "x")}
    harness.publish(pool("a", slot("z", "memory"), shared_counters=(new,)))
    assert harness.api.names("a") == ["z", "x"]
    (sets,) = [
        i["spec"]["sharedCounters"]
        for i in harness.api.items.values()
        if "sharedCounters" in i["spec"]
    ]
    assert sets == [{"name": "gpu", "counters": {n: {"value": "4"} for n in ("memory", "slots")}}]


@pytest.mark.parametrize("nodes", [Nodes.THIS, Nodes.ALL])
def test_a_removed_device_gets_the_node_selection_of_its_pool(nodes: Nodes) -> None:
    def held(before: Pool, now: Pool) -> Device:
        (found,) = removed_devices.retained_devices(
            now, before, {DeviceName("x"): None}, NODE
        ).devices
        return found

    each = pool("a", device("x", node_name="n2"), nodes=Nodes.EACH_DEVICE)
    plain = pool("a", "x", nodes=nodes)
    assert held(each, plain) == device("x")
    where = {"node_name": NODE} if nodes is Nodes.THIS else {"all_nodes": True}
    assert held(plain, each) == device("x", **where)


def test_claims_are_listed_only_while_devices_are_removed(harness: PublisherInMemory) -> None:
    for _ in range(5):
        harness.publish(pool("a", "x", "y"), pool("b", "x"))
    assert harness.claim_lists == 0
    harness.publish(pool("a", "x"))
    assert harness.claim_lists == 1, "once for all pools"
    for _ in range(100):
        harness.now += 1.0
        harness.publish(pool("a", "x"))
    assert harness.claim_lists == 2
    harness.allocated = {identity("a", "x")}
    for _ in range(100):
        harness.now += 0.1
        harness.publish(pool("a"))
    assert harness.claim_lists <= 2 + 1 + 10.0 / CHECK_INTERVAL


@pytest.mark.parametrize("was_allocated", [False, True])
def test_an_unused_device_is_removed_although_lists_take_time(
    harness: PublisherInMemory, was_allocated: bool
) -> None:
    """``y`` is removed during the pause after a list, so that it first counts as used."""
    harness.list_seconds = 0.1
    harness.allocated = {identity("a", "y")} if was_allocated else set()
    harness.publish(pool("a", "x", "y", "z"))
    harness.publish(pool("a", "y", "z"))
    wait = harness.publish(pool("a", "z"))
    for _ in range(5):
        harness.now += wait or 0.0
        wait = harness.step()
        harness.allocated = set()
    assert harness.api.names("a") == ["z"]
    assert wait is None, "the claims are not listed any more"


def test_a_claim_that_keeps_a_removed_device_is_read_instead_of_all_claims(harness) -> None:
    harness.list_seconds = 2.0
    harness.publish(pool("a", "x", "y"))
    harness.allocated = {identity("a", "x")}
    for _ in range(500):
        harness.now += 1.0
        harness.publish(pool("a", "y"))
    assert tainted(harness) == ["a/x"]
    assert harness.claim_lists == 1
    assert 0 < harness.claim_reads <= 500 / CHECK_INTERVAL


@pytest.mark.parametrize("error", [ApiForbidden("no right"), ApiUnavailable("no answer")], ids=repr)
def test_removed_devices_stay_while_claims_cannot_be_listed(
    harness: PublisherInMemory, error: Exception
) -> None:
    harness.publish(pool("a", "x", "y"))
    harness.claim_error = error
    harness.publish(pool("a", "y"))
    assert tainted(harness) == ["a/x"]
    assert any(
        n.startswith(f"ListClaimsFailed: failed to list claims: {error}") for n in harness.notes
    )
    harness.claim_error = None
    harness.now += CHECK_INTERVAL
    harness.step()
    assert harness.api.names("a") == ["y"]


def test_a_device_that_was_unused_at_its_last_removal_stays_while_claims_cannot_be_listed(
    harness: PublisherInMemory,
) -> None:
    for names in ("x", "y"), ("y",), ("x", "y"), ("x", "y"):
        harness.publish(pool("a", *names))
    harness.now += CHECK_INTERVAL
    harness.claim_error = ApiUnavailable("no answer")
    harness.publish(pool("a", "y"))
    assert tainted(harness) == ["a/x"]


def test_a_cdi_file_contains_the_devices_of_its_claim() -> None:
    def held(**fields: Any) -> frozenset[DeviceId] | None:
        result = AllocationResult("r", DRIVER, PoolName("n1/a"), DeviceName("x"), **fields)
        name = cdi.device_name(ClaimUID("u"), 0, result)
        edits = [(name, ContainerEdits())]
        document = cdi.document("v/c", edits, {name: cdi.device_annotation(result)})
        return cdi.allocated_devices(cdi.encode(document), DRIVER)

    assert held() == frozenset({identity("n1/a", "x")})
    assert held(admin_access=True) == frozenset(), "admin access does not use a device"
    assert cdi.allocated_devices(b"{", DRIVER) is None


@pytest.mark.parametrize("source", ["results", "prepared_results"])
def test_admin_access_does_not_keep_a_removed_device(harness, source) -> None:
    harness.publish(pool("a", "x", "y"))
    result = AllocationResult("r", *identity("a", "x"), admin_access=True)
    setattr(harness, source, {"monitor": [result]})
    harness.publish(pool("a", "y"))
    assert harness.api.names("a") == ["y"]
    harness.run_for(2 * CHECK_INTERVAL)
    assert harness.step() is None


def test_a_removed_device_stays_while_its_claim_cannot_be_read(harness) -> None:
    harness.publish(pool("a", "x", "y"))
    harness.allocated = {identity("a", "x")}
    harness.publish(pool("a", "y"))
    harness.claim_error = ApiUnavailable("no answer")
    harness.run_for(3 * CHECK_INTERVAL)
    assert tainted(harness) == ["a/x"]


def partition(name: str, counter_set: str = "gpu", **fields: Any) -> Device:
    taken = CounterConsumption(counter_set, counters(memory="2"))
    return device(name, consumes_counters=(taken,), **fields)


def card(memory: str, name: str = "gpu") -> tuple[CounterSet, ...]:
    return (CounterSet(name, counters(memory=memory)),)


def counter_sets(harness: PublisherInMemory) -> dict[str, str]:
    """The memory of each published counter set."""
    specs = [item["spec"] for item in harness.api.items.values()]
    sets = [found for spec in specs for found in spec.get("sharedCounters", ())]
    return {found["name"]: found["counters"]["memory"]["value"] for found in sets}


def prepare(harness: PublisherInMemory, hardware: Hardware) -> None:
    """A checkpoint has this device of pool a."""
    device_id = identity("a", hardware.device.name)
    harness.prepared_hardware[device_id] = hardware
    harness.prepared_results[str(device_id)] = [AllocationResult("r", *device_id)]


def test_without_record_and_slices_a_removed_device_is_restored_from_its_checkpoint(harness):
    prepare(harness, Hardware(partition("x"), card("4"), Nodes.ALL))
    harness.publish()
    assert tainted(harness) == ["a/x"]
    assert counter_sets(harness) == {"gpu": "4"}
    assert all(item["spec"]["allNodes"] for item in harness.api.items.values())


def test_what_was_published_counts_more_than_an_older_checkpoint(harness) -> None:
    harness.publish(pool("a", partition("y"), shared_counters=card("8")))
    harness.allocated = {identity("a", "y")}
    prepare(harness, Hardware(partition("x"), card("4")))
    harness.publish()
    assert sorted(tainted(harness)) == ["a/x", "a/y"]
    assert counter_sets(harness) == {"gpu": "8"}


def test_a_removed_partition_does_not_bring_back_the_former_size_of_its_card(harness) -> None:
    harness.publish(pool("a", partition("x"), partition("y"), shared_counters=card("8")))
    harness.allocated = {identity("a", "x")}
    harness.publish(pool("a", partition("y"), shared_counters=card("4")))
    assert counter_sets(harness) == {"gpu": "4"}


def test_removed_partitions_get_a_type_once_their_pool_requires_one(harness) -> None:
    kind = f"{DRIVER}/profile"
    before = (partition("untyped"), partition("typed", attributes={kind: "half"}), device("whole"))
    harness.publish(pool("a", *before, shared_counters=card("8")))
    harness.prepared = {"untyped", "typed", "whole"}
    new = partition("new", attributes={kind: "half"})
    harness.publish(pool("a", new, shared_counters=card("8"), partition_type_attribute=kind))
    types = {d["name"]: d.get("attributes", {}).get(kind) for d in harness.api.devices("a")}
    half, removed = {"string": "half"}, {"string": "removed"}
    assert types == {"new": half, "untyped": removed, "typed": half, "whole": None}


def test_a_removed_device_keeps_its_own_node(harness) -> None:
    devices = device("x", node_name="n2"), device("y", node_name="n3")
    harness.publish(pool("a", *devices, nodes=Nodes.EACH_DEVICE))
    harness.allocated = {identity("a", "x")}
    harness.publish(pool("a", devices[1], nodes=Nodes.EACH_DEVICE))
    assert [d.get("nodeName") for d in harness.api.devices("a")] == ["n3", "n2"]


def test_without_taints_an_attribute_marks_a_removed_device_that_has_room_for_it(harness) -> None:
    def marked() -> list[str]:
        devices = harness.api.devices("a")
        return [d["name"] for d in devices if REMOVED_ATTRIBUTE in d.get("attributes", {})]

    harness.api.dropped = {"taints"}
    harness.publish(pool("a", "x", device("full", attributes={f"a{n}": n for n in range(32)})))
    harness.prepared = {"x", "full"}
    harness.publish(pool("a"))
    assert harness.api.names("a") == ["x", "full"]
    assert marked() == ["x"]
    harness.api.dropped = set()
    harness.relist()
    harness.step()
    assert tainted(harness) == ["a/x", "a/full"]
    assert marked() == []


@pytest.mark.parametrize(
    ("reported", "published"),
    [
        pytest.param([("a/new", "NoExecute")], "a/new", id="a new fault"),
        pytest.param([("a/new", "NoExecute", None)], "a/new", id="a taint without a value"),
        pytest.param([("a/new", "NoExecute"), ("a/b", "Evict")], "a/old", id="an unknown effect"),
    ],
)
def test_a_device_in_use_that_becomes_invalid_follows_its_health(harness, reported, published):
    harness.publish(pool("a", device("x", taints=(DeviceTaint("a/old", "NoSchedule"),))))
    harness.prepared = {"x"}
    taints = tuple(DeviceTaint(*taint) for taint in reported)
    harness.publish(pool("a", device("x", attributes={"n": 1.5}, taints=taints)))
    (found,) = harness.api.devices("a")
    assert [(t["key"], t.get("value")) for t in found["taints"]] == [
        (published, None),
        (TAINT, None),
    ]


def test_a_changing_attribute_does_not_rewrite_the_record_each_time(harness, tmp_path) -> None:
    harness.publish(pool("a", device("x", attributes={"celsius": 40})))
    (tmp_path / "first").hardlink_to(tmp_path / "published.json")
    harness.publish(pool("a", device("x", attributes={"celsius": 41})))
    assert (tmp_path / "first").samefile(tmp_path / "published.json")


def test_an_idle_driver_does_not_rewrite_the_record(harness, tmp_path) -> None:
    harness.publish(pool("a", "x"))
    (tmp_path / "first").hardlink_to(tmp_path / "published.json")
    harness.now += 3600.0
    harness.publish(pool("a", "x"))
    assert (tmp_path / "first").samefile(tmp_path / "published.json")


def test_a_record_of_a_later_format_is_not_used(tmp_path) -> None:
    record = PublishedFile(tmp_path / "published.json", DRIVER, NODE)
    record.write([pool("a", "x")])
    assert record.read() == [pool("a", "x")]
    content = json.loads((tmp_path / "published.json").read_text())
    (tmp_path / "published.json").write_text(json.dumps(content | {"version": 2}))
    assert record.read() == []


def test_a_record_that_a_crash_left_half_written_is_removed(harness, tmp_path) -> None:
    (tmp_path / ".published.json.1234").write_text("{")
    harness.publish(pool("a", "x"))
    assert [path.name for path in tmp_path.iterdir()] == ["published.json"]


def test_a_record_that_a_full_disk_left_outdated_is_written_later(harness, tmp_path, monkeypatch):
    harness.publish(pool("a", "x"))
    with monkeypatch.context() as patch:
        patch.setattr(files, "write_atomically", Mock(side_effect=StorageError("disk full")))
        harness.publish(pool("a", "x", "y"))
    harness.step()
    assert PublishedFile(tmp_path / "published.json", DRIVER, NODE).read() == [pool("a", "x", "y")]


def test_the_record_forgets_a_removed_pool_that_no_claim_uses(harness, tmp_path) -> None:
    harness.publish(pool("a", "x"), pool("b", "y"))
    harness.publish(pool("a", "x"))
    harness.run_for(2 * CHECK_INTERVAL)
    assert PublishedFile(tmp_path / "published.json", DRIVER, NODE).read() == [pool("a", "x")]


def test_a_claim_keeps_its_removed_device_although_its_other_one_is_present(harness) -> None:
    harness.publish(pool("a", "x", "y"))
    harness.results = {"claim": [AllocationResult("r", *identity("a", name)) for name in "xy"]}
    harness.publish(pool("a", "y"))
    assert tainted(harness) == ["a/x"]


def test_a_device_that_is_allocated_just_as_its_last_claim_ends_comes_back(harness) -> None:
    """In a cluster without taints, the scheduler can allocate it for as long as it is published."""
    harness.api.dropped = {"taints"}
    harness.publish(pool("a", "x", "y"))
    harness.prepared = {"x"}
    harness.publish(pool("a", "y"))
    harness.run_for(60.0)
    harness.prepared = set()
    harness.step()
    assert harness.api.names("a") == ["y"]
    harness.allocated = {identity("a", "x")}
    harness.run_for(CHECK_INTERVAL)
    assert harness.api.names("a") == ["y", "x"]


def test_a_removed_device_keeps_the_selector_that_its_pool_had(harness) -> None:
    zone = NodeSelector((NodeSelectorTerm((NodeSelectorRequirement("zone", "In", ("a",)),)),))
    harness.publish(pool("a", "x", nodes=zone))
    harness.prepared = {"x"}
    harness.publish(pool("a", nodes=Nodes.EACH_DEVICE))
    assert wire.device_from_json(harness.api.devices("a")[0]).node_selector == zone


def test_only_the_counters_of_devices_in_use_stay_while_claims_cannot_be_prepared(harness) -> None:
    cards = (*card("4"), *card("4", "idle"))
    harness.publish(pool("a", partition("x"), partition("y", "idle"), shared_counters=cards))
    harness.prepared = {"x"}
    harness.publisher.limit_to_devices_in_use(True)
    harness.step()
    assert counter_sets(harness) == {"gpu": "4"}


def test_a_removed_device_loses_the_taint_of_an_unregistered_driver_afterwards(harness):
    harness.publish(pool("a", "x"))
    harness.prepared = {"x"}
    harness.publisher.limit_to_devices_in_use(True)
    harness.publish(pool("a"))
    harness.publisher.limit_to_devices_in_use(False)
    harness.step()
    assert [taint["key"] for taint in harness.api.devices("a")[0]["taints"]] == [TAINT]


def test_an_unregistered_driver_whose_discovery_fails_taints_a_device_only_once(harness):
    harness.publish(pool("a", "x"))
    harness.prepared = {"x"}
    harness.start()
    harness.publisher.limit_to_devices_in_use(True)
    for _ in range(3):
        harness.step()
    (found,) = harness.api.devices("a")
    assert [taint["key"] for taint in found["taints"]] == ["dragoman.internal/unregistered"]


UNHEALTHY_PAIR = tuple(DeviceTaint(f"{DRIVER}/unhealthy", e) for e in ("NoExecute", "NoSchedule"))


@pytest.mark.parametrize(
    ("vendor_count", "own", "expected"),
    [
        pytest.param(14, (), ["removed:NoExecute", "removed:NoSchedule"], id="room for the pair"),
        pytest.param(15, (), ["removed:NoExecute"], id="room for one taint"),
        pytest.param(
            14,
            UNHEALTHY_PAIR,
            ["unhealthy:NoExecute", "removed:NoExecute"],
            id="another pair makes room",
        ),
    ],
)
def test_the_second_half_of_a_pair_displaces_no_taint(harness, vendor_count, own, expected):
    of_vendor = [DeviceTaint(f"a/n{number}", "None") for number in range(vendor_count)]
    harness.publish(pool("a", device("x", taints=(*of_vendor, *own))))
    harness.allocated = {identity("a", "x")}

    harness.publish(replace(pool("a"), evict_after=lambda _: 0.0))

    published = wire.device_from_json(harness.api.devices("a")[0]).taints
    names = [str(taint).removeprefix(f"{DRIVER}/") for taint in published]
    assert names == [*map(str, of_vendor), *expected]
