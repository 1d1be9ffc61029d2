"""A device that consumes a whole counter set is drained, and returned, with the set's others."""

import pytest

from dra_cli.commands.drain import drain, progress
from dra_core.control.maintenance import ADDED, PARTITIONS_LEFT, PATH, Maintenance
from dra_testing.objects.builders import device
from dra_testing.operator.drain_commands import DRIVER, board, item, partition

B0 = {"b0", "b0-r0", "b0-r1"}
B1 = {"b1", "b1-r0", "b1-r1"}
#: What dragoman 0.12.0 calls a drain of n1/b0.
RELEASED_NAME = "n1-b0-b5d0d9"


@pytest.mark.parametrize("command", ["drain", "cordon"])
def test_a_whole_board_takes_its_regions(lab, command):
    done = lab.run(f"{command} b0")
    assert lab.devices() == {RELEASED_NAME: ["b0", "b0-r0", "b0-r1"]}
    assert "Also taking b0-r0, b0-r1, since n1/b0 consumes their whole counter set" in done.out


def test_a_region_spares_its_siblings(lab):
    done = lab.run("drain b0-r0")
    assert lab.out_of_service() == {"b0-r0"}
    assert "Also" not in done.out


def test_an_added_device_adds_no_others(lab):
    lab.publish(*board("b0"), *board("b1"), partition("pair", b0=2, b1=2))
    lab.run("drain b0")
    assert lab.out_of_service() == B0 | {"pair"}


def test_a_device_of_two_boards_returns_with_the_second(lab):
    lab.publish(*board("b0"), *board("b1"), partition("pair", b0=2, b1=2))
    lab.run("drain b0 b1", "undrain b0")
    assert lab.out_of_service() == B1 | {"pair"}
    lab.run("undrain b1")
    assert lab.devices() == {}


def test_another_card_that_shares_the_counter_set_stays(lab):
    lab.publish(
        partition("big", {"uuid": "A"}, power=2),
        partition("half", {"parentUUID": "A"}, power=1),
        partition("other", {"uuid": "B"}, power=1),
    )
    lab.run("drain big")
    assert lab.out_of_service() == {"big", "half"}


def test_the_preview_has_the_pods_of_the_regions(lab):
    lab.add_pod("tenant", "b0-r0")
    lab.add_pod("neighbour", "b1-r0")
    done = lab.run("drain b0 --dry-run=client")
    assert "would drain 3 devices with 1 pod\n  pod default/tenant: would be" in done.out


@pytest.mark.parametrize("published", [board("b0"), [partition("b0", b0=2)]], ids=["all", "none"])
def test_the_regions_return_with_their_board_whether_published_or_not(lab, published):
    lab.run("drain b0 b1")
    lab.publish(*published, *board("b1"))
    lab.run("undrain b0")
    assert lab.out_of_service() == B1


@pytest.mark.parametrize("flags", ["", "--name=broken"])
def test_a_separate_cordon_of_a_region_stays(lab, flags):
    done = lab.run(f"cordon b0-r1 --reason=ecc {flags}", "drain b0", "undrain b0")
    assert lab.out_of_service() == {"b0-r1"}
    assert "still holds n1/b0-r1 (reason: ecc)" in done.err


def test_a_region_that_was_named_too_stays(lab):
    lab.run("drain b0 b0-r1", "undrain b0")
    assert lab.out_of_service() == {"b0-r1"}


@pytest.mark.parametrize("flags", ["", "--name=firmware"])
def test_a_repeated_drain_finds_its_maintenance(lab, flags):
    lab.run(f"drain b0 {flags}")
    before = lab.devices()
    lab.publish(*board("b0", regions=["r0"]))
    assert " configured" in lab.run(f"drain b0 {flags}").out
    assert lab.devices() == before


@pytest.mark.parametrize(
    ("flags", "undo"),
    [
        pytest.param("", "b0", id="unnamed"),
        pytest.param("--name=firmware", "b0 --name=firmware", id="by device and name"),
        pytest.param("--name=firmware", "--name=firmware", id="by name"),
    ],
)
def test_a_repeated_drain_takes_new_regions_once_and_returns_them(lab, flags, undo):
    lab.run(f"drain b0 {flags}")
    lab.publish(*board("b0", regions=["q0"]))
    lab.run(f"drain b0 {flags}", f"drain b0 {flags}")
    assert sorted(lab.devices().values()) == [["b0", "b0-r0", "b0-r1"], ["b0-q0"]]
    lab.run(f"undrain {undo}")
    assert lab.devices() == {}


@pytest.mark.parametrize("flags", ["", "--name=firmware"])
def test_a_repeated_drain_by_address_finds_its_repartitioned_card(lab, flags):
    address = {"resource.kubernetes.io/pciBusID": "0000:3b:00.0"}
    lab.publish(device("whole", address | {"uuid": "A"}))
    lab.run(f"drain 0000:3b:00.0 {flags}")
    before = lab.specs()
    lab.publish(device("left", address | {"uuid": "B"}), device("right", address | {"uuid": "C"}))
    lab.run(f"drain 0000:3b:00.0 {flags}")
    assert lab.specs() == before


def test_a_repeated_drain_of_0_12_0_is_completed_with_its_options(lab):
    options = {"reason": "fan", "maxTerminating": 2, "deadline": "2040-01-01T00:00:00Z"}
    lab.store(RELEASED_NAME, item("b0"), **options)
    assert f"{RELEASED_NAME} configured" in lab.run("drain b0").out
    assert sorted(lab.devices().values()) == [["b0"], ["b0-r0", "b0-r1"]]
    for spec in lab.specs().values():
        assert options.items() <= spec.items()
    lab.run("undrain b0")
    assert lab.devices() == {}


@pytest.mark.parametrize(("left", "is_printed"), [("b0-r0", False), ("b1-r0", True)])
def test_a_region_in_another_part_is_not_said_to_stay_in_service(
    lab, monkeypatch, left, is_printed
):
    detail = f"{PARTITIONS_LEFT} {DRIVER}/n1/{left}"

    def follow(client, parts, timeout):
        for stored in lab.api.ok("GET", PATH)["items"]:
            part = Maintenance.read(stored)
            status = {"phase": "Done", "message": "drained", "devices": 1, "details": [detail]}
            status |= {"observedGeneration": part.generation, "answered": part.asked}
            lab.api.ok("PATCH", f"{PATH}/{part.name}/status", {"status": status})
        return progress.follow(client, parts, timeout)

    monkeypatch.setattr(drain, "follow", follow)
    lab.store(RELEASED_NAME, item("b0"))
    assert (detail in lab.run("drain b0").out) == is_printed


def test_the_advice_for_one_board_of_a_completed_drain_spares_the_other_board(lab):
    lab.store("firmware", item("b0"), item("b1"))
    lab.run("drain b0 b1 --name=firmware")
    (advice,) = (line for line in lab.dra("undrain b0").err.splitlines() if "run: " in line)
    assert "together with n1/b0-r0, n1/b0-r1;" in advice
    lab.run(advice.partition("run: dra ")[2])
    assert lab.out_of_service() == B1


@pytest.mark.slow
def test_more_regions_than_a_maintenance_has_items(lab):
    lab.publish(*board("b0", regions=[f"r{number}" for number in range(200)]), *board("b1"))
    lab.run("drain b0 --dry-run", "drain b0 --name=big")
    assert len(lab.out_of_service()) == 201
    lab.run("undrain --name=big")
    assert lab.devices() == {}


@pytest.mark.parametrize("text", ["{", "[1]", '{"b0": 1}', '{"a/b/c": [[]]}'])
def test_a_damaged_annotation_returns_only_the_named_device(lab, text):
    lab.run("drain b0")
    lab.api.ok("PATCH", f"{PATH}/{RELEASED_NAME}", {"metadata": {"annotations": {ADDED: text}}})
    lab.run("undrain b0")
    assert lab.out_of_service() == {"b0-r0", "b0-r1"}
