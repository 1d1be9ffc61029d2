"""The driver prepares no hardware for two claims, whatever the scheduler has allocated."""

from dataclasses import replace
from typing import NamedTuple

import pytest

from dra_driver import api
from dra_driver.claims import node_hardware
from dra_driver.claims.checkpoint_directory import CheckpointDirectory
from dra_driver.publishing.retention import PublishedFile
from dra_testing.driver.claims_in_memory import DRIVER, ClaimsHarness, result, until


def counters(**amounts):
    return {name: api.Counter(api.Quantity(str(amount))) for name, amount in amounts.items()}


def part(name, card="card-0", groups=(), **amounts):
    """A device that consumes from the counters of a card."""
    consumption = api.CounterConsumption(card, counters(**amounts), groups)
    return api.Device(name, consumes_counters=(consumption,))


def shared(device):
    capacity = {"gbit": api.Capacity(api.Quantity("10")), "queues": api.Capacity(api.Quantity("4"))}
    return replace(device, capacity=capacity, allow_multiple_allocations=True)


def share(device, share_id, **consumed):
    amounts = {name: str(amount) for name, amount in consumed.items()}
    return result(device, shareID=share_id, consumedCapacity=amounts)


def admin(device):
    return result(device, adminAccess=True)


CARDS = (
    api.CounterSet("card-0", counters(memory=4, engines=1)),
    api.CounterSet("card-1", counters(memory=4)),
)
POOL = api.Pool(
    "n1",
    (
        api.Device("plain"),
        api.Device("renamed"),
        api.Device("reused"),
        part("whole", memory=4),
        part("half-0", memory=2, engines=0),
        part("half-1", memory=2),
        part("quarter", memory=1),
        part("encoder-0", engines=1),
        part("encoder-1", engines=1),
        part("other-card", "card-1", memory=4),
        part("mig-0", "card-1", ("mig",), memory=1),
        part("mig-1", "card-1", ("mig",), memory=1),
        part("vgpu", "card-1", ("vgpu",), memory=1),
        shared(api.Device("nic")),
        shared(api.Device("other-nic")),
        shared(part("shared-half", memory=2)),
    ),
    CARDS,
    current_name={"former": "renamed", "oldest": "renamed", "reused": "renamed"}.get,
)
SECOND_POOL = api.Pool(
    "second", (api.Device("plain"), api.Device("renamed"), part("whole", memory=4)), CARDS
)
POOLS = POOL, SECOND_POOL
ONLY_PLAIN = (api.Pool("n1", (api.Device("plain"),)),)


class Case(NamedTuple):
    #: The devices of each claim that is prepared already.
    held: list
    wanted: list
    #: A part of the error, or "" if the claim is prepared.
    error: str = ""


CASES = {
    "the same device": Case([["plain"]], ["plain"], "n1/plain is in use on this node by claim"),
    "a plain device and a half of a used card": Case([["whole"]], ["plain", "half-0"], "'memory'"),
    "one of two devices": Case([["plain"]], ["quarter", "plain"], "n1/plain is in use"),
    "a namesake in another pool": Case([["plain"]], ["second/plain"]),
    "a device of the claim's second pool": Case(
        [["second/plain"]], ["plain", "second/plain"], "second/plain is in use"
    ),
    "a device under its former name": Case([["former"]], ["renamed"], "is in use as former"),
    "two former names of one device": Case([["former"]], ["oldest"], "is in use as former"),
    "a namesake of the renamed device in another pool": Case([["former"]], ["second/renamed"]),
    "another device than the renamed one": Case([["former"]], ["plain"]),
    "a former name that another device has now": Case([["reused"]], ["renamed"]),
    "admin access to a used device": Case([["whole"]], [admin("whole")]),
    "a device under admin access": Case([[admin("whole")]], ["whole"]),
    "a half of a card under admin access": Case([[admin("whole")]], ["half-0"]),
    "a half of a used card": Case([["whole"]], ["half-0"], "needs 2 of counter 'memory'"),
    "the card of a used half": Case([["half-0"]], ["whole"], "needs 4 of counter 'memory'"),
    "the other half": Case([["half-0"]], ["half-1"]),
    "a quarter beside two halves": Case([["half-0"], ["half-1"]], ["quarter"], "those claims are"),
    "two parts that fit only one by one": Case([["half-0"]], ["half-1", "quarter"], "'memory'"),
    "too much for one claim, which nobody else uses": Case([["plain"]], ["whole", "quarter"]),
    "another card": Case([["whole"]], ["other-card"]),
    "the same counter set in another pool": Case([["whole"]], ["second/whole"]),
    "another counter of the card": Case([["whole"]], ["encoder-0"]),
    "the last engine": Case([["encoder-0"]], ["encoder-1"], "counter 'engines'"),
    "nothing of an overrun counter": Case([["encoder-0", "encoder-1"]], ["half-0"]),
    "the same compatibility group": Case([["mig-0"]], ["mig-1"]),
    "another compatibility group": Case([["mig-0"]], ["vgpu"], "shares no compatibility group"),
    "the rest of a capacity": Case([[share("nic", "a", gbit=6)]], [share("nic", "b", gbit=4)]),
    "more than the rest of a capacity": Case(
        [[share("nic", "a", gbit=6)]], [share("nic", "b", gbit=5)], "too little 'gbit' capacity"
    ),
    "more than the rest of the second capacity": Case(
        [[share("nic", "a", gbit=1, queues=4)]],
        [share("nic", "b", gbit=1, queues=1)],
        "too little 'queues' capacity",
    ),
    "two shares that fit only one by one": Case(
        [[share("nic", "a", gbit=6)]],
        [share("nic", "b", gbit=3), share("nic", "c", gbit=3)],
        "too little 'gbit' capacity",
    ),
    "shares of two devices": Case(
        [[share("nic", "a", gbit=6)]], [share("nic", "b", gbit=4), share("other-nic", "c", gbit=9)]
    ),
    "the same share": Case([[share("nic", "a", gbit=1)]], [share("nic", "a", gbit=1)], "in use"),
    "all of a shared device": Case([[share("nic", "a", gbit=1)]], ["nic"], "is in use"),
    "a share of an unshared use": Case([["nic"]], [share("nic", "a", gbit=1)], "is in use"),
    "a second share, which takes no more counters": Case(
        [[share("shared-half", "a", gbit=1)], ["half-0"]], [share("shared-half", "b", gbit=1)]
    ),
    "an unknown device beside a plain one": Case([["plain"]], ["unknown"]),
    "a plain device beside an unknown one": Case([["unknown"]], ["plain"]),
    "an unknown device beside a partition": Case([["quarter"]], ["unknown"], "unknown counters"),
    "a partition beside an unknown device": Case([["unknown"]], ["quarter"], "are unknown"),
    "a partition beside admin access to an unknown device": Case([[admin("unknown")]], ["quarter"]),
    "a second share of one unknown device, and another unknown one": Case(
        [["quarter", share("unknown", "a")]], [share("unknown", "b"), "other"], "unknown counters"
    ),
    "a second share of an unknown device": Case(
        [["quarter", share("unknown", "a")]], [share("unknown", "b")]
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_a_claim_is_prepared_only_if_its_hardware_is_free(driver, name):
    case = CASES[name]
    driver.controller.hardware.set_pools(POOLS)
    for number, devices in enumerate(case.held):
        assert driver.prepare(f"held-{number}", *devices) == ""

    error = driver.prepare("new", *case.wanted)

    assert case.error in error
    assert bool(error) == bool(case.error)
    assert ("prepare new" in driver.vendor.calls) == (not error)
    assert ("new" in driver.holders()) == (not error)


@pytest.mark.parametrize(("wanted", "holder"), [("whole", "half"), ("vgpu", "mig")])
def test_the_error_names_only_the_claims_in_the_way(driver, wanted, holder):
    driver.controller.hardware.set_pools(POOLS)
    holders = {"half": "half-0", "mig": "mig-0", "encoder": "encoder-0", "plain": "plain"}
    for name, device in holders.items():
        assert driver.prepare(name, device) == ""

    error = driver.prepare("new", wanted)

    assert [name for name in holders if f"team/{name} " in error] == [holder]


def test_a_refused_claim_is_prepared_once_the_holder_is_unprepared(driver):
    assert driver.prepare("old", "gpu-0", "gpu-1") == ""
    assert "is in use" in driver.prepare("new", "gpu-1")

    assert driver.unprepare("old") == ""

    assert driver.prepare("new") == ""
    assert driver.prepare("next", "gpu-0") == ""


@pytest.mark.parametrize("boot", ["first", "second"], ids=["restart", "reboot"])
def test_a_removed_partition_still_blocks_its_card_after_a_start(driver, boot):
    driver.controller.hardware.set_pools(POOLS)
    assert driver.prepare("old", "half-0") == ""
    without_it = tuple(device for device in POOL.devices if device.name != "half-0")

    driver.start(boot=boot, pools=[replace(POOL, devices=without_it)])
    assert driver.prepare("old") == ""

    assert "counter 'memory'" in driver.prepare("whole", "whole")
    assert driver.prepare("half", "half-1") == ""


def test_the_capacity_of_a_removed_device_still_limits_its_shares(driver):
    driver.controller.hardware.set_pools(POOLS)
    assert driver.prepare("old", share("nic", "a", gbit=6)) == ""

    driver.start(pools=ONLY_PLAIN)

    assert "too little 'gbit' capacity" in driver.prepare("large", share("nic", "b", gbit=5))
    assert driver.prepare("small", share("nic", "c", gbit=4)) == ""


def test_the_published_devices_tell_the_counters_of_those_that_the_driver_has_lost(driver):
    driver.start(pools=ONLY_PLAIN, recovers=False)
    PublishedFile(driver.folder / "plugin" / "published.json", DRIVER, "n1").write([POOL])

    assert driver.prepare("first", "plain", "half-0") == ""
    assert "card-0" in driver.checkpoint("first").read_text()
    assert driver.prepare("second", "half-1") == ""
    assert "counter 'memory'" in driver.prepare("third", "quarter")


def test_a_former_name_that_is_still_published_does_not_get_the_renamed_device(driver):
    published = api.Pool("n1", (api.Device("former"),))
    PublishedFile(driver.folder / "plugin" / "published.json", DRIVER, "n1").write([published])
    driver.start(pools=POOLS)
    assert driver.prepare("holder", "renamed") == ""

    assert "is in use as renamed" in driver.prepare("late", "former")


def test_counters_that_become_known_later_are_added_to_the_checkpoint(driver):
    driver.controller.hardware.set_pools(ONLY_PLAIN)
    assert driver.prepare("old", "half-0") == ""

    driver.controller.hardware.set_pools(POOLS)

    until(lambda: "card-0" in driver.checkpoint("old").read_text())
    assert driver.vendor.calls == ["prepare old"]


def test_a_prepared_claim_keeps_its_share_when_the_capacity_shrinks(driver):
    driver.controller.hardware.set_pools(POOLS)
    assert driver.prepare("a", share("nic", "a", gbit=5)) == ""
    assert driver.prepare("b", share("nic", "b", gbit=5)) == ""
    slower = replace(shared(api.Device("nic")), capacity={"gbit": api.Capacity(api.Quantity("6"))})

    driver.start(boot="second", pools=[api.Pool("n1", (slower,))])

    assert driver.prepare("a") == ""
    assert driver.prepare("b") == ""


def test_only_the_first_claim_of_a_pool_is_prepared_while_discovery_fails(driver, monkeypatch):
    monkeypatch.setattr(node_hardware, "_DISCOVERY_WAIT", 0)
    driver.start(pools=None)
    driver.controller.hardware.scanned.set()  # pools() has raised

    assert driver.prepare("first", "gpu-0") == ""
    assert "has not reported its devices yet" in driver.prepare("second", "gpu-1")
    assert driver.prepare("of-another-pool", "second/gpu-1") == ""

    driver.controller.hardware.set_pools(ONLY_PLAIN)
    assert driver.prepare("second") == ""


def test_the_published_devices_are_prepared_side_by_side_while_discovery_fails(driver):
    PublishedFile(driver.folder / "plugin" / "published.json", DRIVER, "n1").write([POOL])
    driver.start(pools=None)
    driver.controller.hardware.scanned.set()  # pools() has raised

    assert driver.prepare("first", "half-0") == ""
    assert driver.prepare("second", "half-1") == ""


def test_a_checkpoint_that_was_read_just_before_its_claim_moved_frees_no_device(
    driver, monkeypatch
):
    driver.start(recovers=False)
    assert driver.prepare("a", "gpu-0") == ""
    prepared = driver.controller.prepared
    read = prepared.read

    def read_and_be_overtaken(claim):
        monkeypatch.setattr(prepared, "read", read)
        checkpoint = read(claim)
        assert driver.prepare("a", "gpu-1") == ""
        return checkpoint

    monkeypatch.setattr(prepared, "read", read_and_be_overtaken)
    prepared.load()

    assert "is in use" in driver.prepare("rival", "gpu-1")
    assert driver.prepare("successor", "gpu-0") == ""


def test_a_claim_of_another_node_is_refused(driver):
    assert "allocated on another node than n1" in driver.prepare("a", "gpu-0", node="n2")
    assert driver.vendor.calls == []
    assert driver.holders() == set()


def test_a_claim_without_an_allocation_is_refused(driver):
    driver.server.allocate("a", "gpu-0")
    driver.server.claims["a"]["status"].clear()
    assert "is not allocated" in driver.prepare("a")
    assert driver.vendor.calls == []


@pytest.fixture
def instances(tmp_path):
    """The old and the new instance of a rolling update.

    Neither recovers claims, because their locks exclude only other processes.
    """
    old = ClaimsHarness(tmp_path)
    new = ClaimsHarness(tmp_path)
    new.server = old.server
    old.start(recovers=False)
    new.start(recovers=False)
    yield old, new
    old.stop()
    new.stop()


def test_two_instances_do_not_prepare_one_device_for_two_claims(instances):
    old, new = instances
    new.others_run = True
    assert new.prepare("first", "gpu-0") == ""

    assert old.prepare("second", "gpu-1") == ""

    assert "in use on this node by claim team/second" in new.prepare("third", "gpu-1")
    assert not new.checkpoint("third").exists()


def test_two_instances_that_reserve_one_device_at_once_do_not_both_get_it(instances, monkeypatch):
    old, new = instances
    old.others_run = new.others_run = True
    write = CheckpointDirectory.write

    def write_after_the_other_instance(directory, checkpoint):
        monkeypatch.setattr(CheckpointDirectory, "write", write)
        assert old.prepare("faster", "gpu-0") == ""
        write(directory, checkpoint)

    monkeypatch.setattr(CheckpointDirectory, "write", write_after_the_other_instance)

    assert "in use on this node by claim team/faster" in new.prepare("slower", "gpu-0")
    assert new.vendor.calls == []
    assert not new.checkpoint("slower").exists()


def test_a_device_that_the_other_instance_has_unprepared_is_free(instances):
    old, new = instances
    new.others_run = True
    assert new.prepare("first", "gpu-0") == ""
    assert old.unprepare("first") == ""

    new.others_run = False  # the old instance has ended meanwhile

    assert new.prepare("second", "gpu-0") == ""


def test_a_claim_that_the_other_instance_has_moved_leaves_both_devices_free(instances):
    old, new = instances
    new.others_run = True
    assert new.prepare("moved", "gpu-0") == ""
    assert old.prepare("moved", "gpu-1") == ""
    assert "is in use" in new.prepare("rival", "gpu-1")

    assert new.unprepare("moved") == ""

    assert new.prepare("next", "gpu-0", "gpu-1") == ""


def test_the_claims_of_an_instance_that_came_and_went_count(instances):
    brief, lasting = instances
    assert lasting.prepare("first", "gpu-0") == ""

    (brief.folder / "plugin" / "brief.sock").touch()
    assert brief.prepare("second", "gpu-1") == ""

    assert "in use on this node by claim team/second" in lasting.prepare("third", "gpu-1")
