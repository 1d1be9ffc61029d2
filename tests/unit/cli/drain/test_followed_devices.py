"""A device with its own UUID is followed to a new name, without the rest of its card.

The operator's own selection says which devices the stored items take out of service.
"""

from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from dra_core.control.maintenance import PATH, Maintenance, Selector
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import Store
from dra_operator.maintenance.observed import observe
from dra_operator.maintenance.selection import Selectors
from dra_operator.process.resources import SLICES
from dra_testing.objects.builders import device
from dra_testing.operator.drain_commands import DRIVER, RESOURCES, item, partition

AT = "resource.kubernetes.io/pciBusID"
NVIDIA = "gpu.nvidia.com"
MOVES = "a reboot can move the name"
NOW = datetime(2026, 1, 1, tzinfo=UTC)


def boot(lab, *cards, attribute="uuid"):
    """Each card has two instances, which are named after its position."""
    lab.publish(
        *(
            device(f"gpu-{n}-mig-{part}", {attribute: f"MIG-{card}{part}", "parentUUID": card})
            for n, card in enumerate(cards)
            for part in range(2)
        )
    )


def boot_with_passthrough(lab, *cards):
    devices = []
    for n, card in enumerate(cards):
        address = {AT: f"0000:3{card}:00.0"}
        devices.append(device(f"gpu-{n}", address | {"type": "gpu", "uuid": f"GPU-{card}"}))
        devices.append(device(f"vfio-{n}", address | {"type": "vfio", "uuid": f"vfio-{card}"}))
    lab.publish(*devices, driver=NVIDIA)


def taken(lab):
    store = Store(ClusterCache(lambda: NOW), Mock())
    for data in lab.api.ok("GET", f"{RESOURCES}/resourceslices")["items"]:
        store.handle(
            SLICES, None, data | {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice"}
        )
    names = set()
    for maintenance in map(Maintenance.read, lab.api.ok("GET", PATH)["items"]):
        seen = observe(maintenance, Selectors(maintenance.selectors), {}, store, NOW)
        assert seen.selection_error == ""
        names.update(found.device for found in seen.devices)
    return names


def items(lab):
    return [entry for spec in lab.specs().values() for entry in spec["devices"]]


@pytest.fixture
def migs(lab):
    boot(lab, "A", "B", "C")
    return lab


@pytest.mark.slow(keep=2)
@pytest.mark.parametrize(
    "command", ["cordon MIG-B0", "drain gpu-1-mig-0", "cordon gpu-1-mig-0", "drain mig-b0"]
)
def test_an_instance_stays_out_under_a_new_name(migs, command):
    assert migs.run(command).err == ""
    assert taken(migs) == {"gpu-1-mig-0"}
    boot(migs, "B", "C")
    assert taken(migs) == {"gpu-0-mig-0", "gpu-1-mig-0"}


@pytest.mark.parametrize("kind", ["gpu", "vfio"])
def test_a_gpu_that_is_also_published_for_passthrough_is_followed_alone(lab, kind):
    boot_with_passthrough(lab, "a", "b", "c")
    assert lab.run(f"cordon {kind}-1").err == ""
    boot_with_passthrough(lab, "b", "c")
    assert taken(lab) == {f"{kind}-0", f"{kind}-1"}


def test_the_uuid_of_a_followed_gpu_still_means_its_whole_card(lab):
    boot_with_passthrough(lab, "a", "b")
    lab.run("cordon gpu-1", "cordon GPU-b")
    assert taken(lab) == {"gpu-1", "vfio-1"}
    lab.run("cordon vfio-1", "undrain GPU-b")
    assert items(lab) == []


def test_a_gpu_beside_another_driver_is_followed_into_its_later_partitions(lab):
    address = {AT: "0000:3b:00.0"}
    lab.publish(device("gpu-1", address | {"uuid": "A"}))
    lab.publish(device("render", address), driver="host.dragoman.internal")
    lab.run("cordon gpu-1")
    lab.publish(device("mig", address | {"uuid": "MIG-A0", "parentUUID": "A"}))
    assert taken(lab) == {"mig"}


def test_a_gpu_does_not_take_the_partitions_that_its_name_leaves_in_service(lab):
    lab.publish(device("gpu-1", {"uuid": "A"}), device("mig", {"parentUUID": "A"}))
    lab.run("cordon gpu-1")
    lab.publish(device("gpu-0", {"uuid": "A"}), device("mig", {"parentUUID": "A"}))
    assert taken(lab) == {"gpu-0"}


def test_the_copies_of_a_shared_instance_are_followed_together(lab):
    def publish(name):
        host = {"set": "gpus", "port": "", "parentUUID": "A"}
        copies = (device(f"{name}-share-{n}", host | {"uuid": "MIG-0"}) for n in (1, 2))
        lab.publish(*copies, device("sibling", host | {"uuid": "MIG-1"}))

    publish("old")
    assert lab.run("cordon old").err == ""
    publish("new")
    assert taken(lab) == {"new-share-1", "new-share-2"}
    lab.run("undrain MIG-0")
    assert items(lab) == []


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("attribute", ["example.org/UUID", f"{DRIVER}/uuid", "Uuid", "migUUID"])
def test_the_attribute_can_have_any_spelling(lab, attribute):
    boot(lab, "A", "B", attribute=attribute)
    assert lab.run("cordon gpu-1-mig-0").err == ""
    boot(lab, "B", attribute=attribute)
    assert taken(lab) == {"gpu-0-mig-0"}


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("text", ['"]||true||["\U0001f600\\', "a'b/c,d", "é\n\t\x01\x7f\u2028"])
def test_a_uuid_can_have_any_characters(lab, text):
    boot(lab, "A", text)
    assert lab.run("cordon gpu-1-mig-0").err == ""
    boot(lab, text, "A")
    assert taken(lab) == {"gpu-0-mig-0", "gpu-1-mig-0"}
    lab.run("undrain gpu-1-mig-0")
    assert items(lab) == []


def test_a_device_without_the_attribute_or_with_a_number_does_not_fail_the_cordon(migs):
    migs.run("cordon MIG-B0")
    migs.publish(device("bare"), device("odd", {"uuid": 7}), device("new", {"uuid": "MIG-B0"}))
    assert taken(migs) == {"new"}


#: The attributes of a partition and of its sibling, beside the UUID of their card.
NO_OWN_UUID = {
    "a dynamic partition": ({}, {}),
    "zeros": ({"uuid": "0000-0000"}, {"uuid": "MIG-1"}),
    "the same UUID": ({"uuid": "MIG-0"}, {"uuid": "MIG-0"}),
    "a UUID that may be that of a fabric": ({"cliqueUUID": "F"}, {}),
}


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize(("own", "sibling"), NO_OWN_UUID.values(), ids=NO_OWN_UUID)
def test_a_partition_without_its_own_uuid_keeps_the_warning(lab, own, sibling):
    card = {"parentUUID": "A"}
    lab.publish(partition("p0", card | own, b=1), partition("p1", card | sibling, b=1))
    assert f"{MOVES} n1/p0" in lab.run("cordon p0").err
    assert items(lab) == [item("p0")]


def test_a_stored_cordon_keeps_its_items_and_the_warning(migs):
    migs.store("ticket", item("gpu-1-mig-0"), evict=False)
    assert MOVES in migs.run("cordon MIG-B0 --name=ticket").err
    assert items(migs) == [item("gpu-1-mig-0")]


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize(
    "words",
    ["MIG-B0 --name=ticket", "MIG-B0", "gpu-1-mig-0", "gpu-1-mig-0 --name=ticket", "MIG-B0 MIG-C1"],
)
def test_a_repeated_command_changes_nothing_before_or_after_a_shift(migs, words):
    migs.run(f"cordon {words}")
    stored = migs.specs()
    migs.run(f"cordon {words}")
    boot(migs, "B", "C")
    assert "n1/gpu-1-mig-0 is another device now" in migs.run(f"cordon {words}").err
    assert migs.specs() == stored


def test_a_repeated_cordon_tells_how_to_follow_the_instance_that_has_its_name_now(migs):
    migs.run("cordon gpu-1-mig-0")
    assert migs.run("cordon gpu-1-mig-0").err == ""
    boot(migs, "B", "C")
    advice = migs.run("cordon gpu-1-mig-0").err.partition("run: dra ")[2]
    assert advice.strip() == "cordon MIG-C0"
    migs.run(advice)
    boot(migs, "A", "D", "B", "C")
    assert taken(migs) == {"gpu-1-mig-0", "gpu-2-mig-0", "gpu-3-mig-0"}


def test_one_uuid_of_a_larger_cordon_does_not_stand_for_its_old_name(migs):
    migs.run("cordon MIG-B0 MIG-B1")
    (larger,) = migs.specs()
    boot(migs, "B", "C")
    migs.run("cordon MIG-B0")
    migs.api.ok("DELETE", f"{PATH}/{larger}")
    assert taken(migs) == {"gpu-0-mig-0"}


def test_the_instance_that_has_the_name_now_gets_a_cordon_of_its_own(migs):
    migs.run("cordon MIG-B0")
    (first,) = migs.specs()
    boot(migs, "B", "C")
    migs.run("cordon MIG-C0", "cordon MIG-C0")
    migs.api.ok("DELETE", f"{PATH}/{first}")
    boot(migs, "C")
    assert len(migs.specs()) == 1
    assert taken(migs) == {"gpu-0-mig-0"}
    migs.run("undrain MIG-C0")
    assert items(migs) == []


#: The cards after a reboot, and how the cordon of gpu-1-mig-0 is ended.
ENDS = {
    "by the old name after a shift": (("B", "C"), "gpu-1-mig-0"),
    "by the UUID of an unpublished instance": (("A",), "MIG-B0"),
    "by the name": (("A", "B"), "gpu-1-mig-0"),
    "by the UUID": (("A", "B"), "MIG-B0"),
    "by the UUID of its card": (("A", "B"), "B"),
    "by the UUID, while the old name is gone": (("B",), "MIG-B0"),
    "by the old name, which is gone": (("B",), "gpu-1-mig-0"),
    "by the new name, while the old one is gone": (("B",), "gpu-0-mig-0"),
}


@pytest.mark.slow(keep=2)
@pytest.mark.parametrize(("cards", "argument"), ENDS.values(), ids=ENDS)
def test_undrain_removes_the_name_and_its_follower(migs, cards, argument):
    migs.add_pod("train", "gpu-1-mig-0")  # like a rule, its claim keeps the name known
    migs.run("cordon gpu-1-mig-0")
    boot(migs, *cards)
    migs.run(f"undrain {argument}")
    assert items(migs) == []


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("argument", ["MIG-B0", "gpu-0-mig-0"])
def test_a_moved_instance_returns_alone(migs, argument):
    migs.run("cordon gpu-1-mig-0")
    boot(migs, "B", "C")
    assert "would return n1/gpu-0-mig-0\n" in migs.run(f"undrain {argument} --dry-run").out
    migs.run(f"undrain {argument}")
    assert items(migs) == [item("gpu-1-mig-0")]


@pytest.mark.parametrize("cordons", [["MIG-B0"], ["MIG-B0", "MIG-C0"]], ids=["one", "both"])
def test_the_instance_that_has_the_name_now_does_not_return_the_cordoned_one(migs, cordons):
    migs.run(*(f"cordon {uuid}" for uuid in cordons))
    boot(migs, "B", "C")
    done = migs.dra("undrain MIG-C0")
    assert taken(migs) == {"gpu-0-mig-0", "gpu-1-mig-0"}
    assert done.status == 1
    assert "also returns n1/gpu-0-mig-0" in done.err or "with n1/gpu-0-mig-0" in done.err


def test_one_of_two_siblings_returns_alone(migs):
    migs.run("drain MIG-B0 MIG-B1", "undrain gpu-1-mig-0")
    boot(migs, "B")
    assert taken(migs) == {"gpu-0-mig-1"}


def test_the_advice_for_a_moved_instance_of_a_named_cordon_returns_it(migs):
    migs.run("cordon MIG-B0 MIG-B1 --name=ticket")
    boot(migs, "B", "C")
    refused = migs.dra("undrain MIG-B0")
    assert refused.status == 1
    migs.run(refused.err.partition("run: dra ")[2])
    assert taken(migs) == {"gpu-0-mig-1", "gpu-1-mig-0", "gpu-1-mig-1"}


def test_a_preview_counts_the_instance_once_and_stores_nothing(migs):
    done = migs.run("cordon MIG-B0 --dry-run=client")
    assert "would cordon 1 device " in done.out
    assert done.err == ""
    assert items(migs) == []


@pytest.mark.parametrize(
    "expression",
    [
        'device.attributes["a.io"].uuid == "A"',
        '"A" in [device.attributes["a.io"].?model.orValue("")]',
        r'"\x41" in [device.attributes["a.io"].?uuid.orValue("")]',
        '"A" in [device.attributes["a.io"].?uuid.orValue("")] || true',
    ],
)
def test_another_expression_is_no_follower(expression):
    assert not Selector(expression=expression).is_follower
