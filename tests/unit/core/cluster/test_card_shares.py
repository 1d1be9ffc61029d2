"""What `dra devices --by namespace` and the operator charge a team for its devices."""

import pytest
import yaml

from dra_testing.objects import builders
from dra_testing.objects.builders import GPU
from dra_testing.programs.command_line import dra, write
from testcluster.repository import REPOSITORY

VENDORS = REPOSITORY / "tests/data/vendors"


@pytest.fixture
def charge(tmp_path):
    """Gives each team one claim for each of its results, and returns the cards of each team."""

    def run(slices, **results_by_team):
        claims = [
            builders.claim(
                f"c{number}", builders.request("r"), namespace=team, status=builders.allocated(item)
            )
            for team, results in results_by_team.items()
            for number, item in enumerate(results)
        ]
        file = write(tmp_path / "cluster", *slices, *claims)
        groups = dra("devices", "--by=namespace", "-o", "json", "-f", file).json()["groups"]
        return {group["namespace"]: group["cards"] for group in groups}

    return run


def slices_of(file):
    items = yaml.safe_load((VENDORS / file).read_text())["items"]
    return [item for item in items if item["kind"] == "ResourceSlice"]


def result_of(slices, device, **fields):
    """The last slice that has the device counts."""
    for spec in (item["spec"] for item in reversed(slices)):
        if device in [item["name"] for item in spec.get("devices", ())]:
            return builders.result(spec["driver"], spec["pool"]["name"], device, **fields)
    raise LookupError(device)


def share(**consumed):
    return {"shareID": "a1b2c3d4-0000-4000-8000-000000000000", "consumedCapacity": consumed}


OF_VENDORS = {
    "a whole MIG card": ("mig.yaml", "gpu-0", {}, 1),
    "1g.5gb": ("mig.yaml", "gpu-0-mig-1g5gb-19-4", {}, 0.143),
    "3g.20gb": ("mig.yaml", "gpu-0-mig-3g20gb-9-0", {}, 0.497),
    "a whole AMD card": ("amd.yaml", "gpu-9-136", {}, 1),
    "one of the two AMD partitions in the file": ("amd.yaml", "gpu-2-129", {}, 0.5),
    "a whole Intel card": ("intel.yaml", "0000-1a-00-0-0x56c0", {}, 1),
    "a share by memory": ("nvidia-shares.yaml", "gpu-0", share(memory="20Gi", shares="1"), 0.5),
    "a share by count": ("nvidia-shares.yaml", "gpu-0", share(memory="1Gi", shares="1"), 0.25),
    "cpus": ("cpu.yaml", "cpudevnuma001", share(**{"dra.cpu/cpu": "16"}), 0.25),
}


@pytest.mark.parametrize("case", OF_VENDORS)
def test_the_devices_of_vendors(charge, case):
    file, device, fields, expected = OF_VENDORS[case]
    slices = slices_of(file)
    assert charge(slices, team=[result_of(slices, device, **fields)]) == {"team": expected}


def device(name, attributes=None, memory="", **counters_by_set):
    made = builders.device(name, attributes or {})
    if memory:
        made["capacity"] = {"memory": {"value": memory}}
    if counters_by_set:
        made["consumesCounters"] = [
            {"counterSet": name, "counters": amounts(counters)}
            for name, counters in counters_by_set.items()
        ]
    return made


def amounts(counters):
    return {name: {"value": str(value)} for name, value in counters.items()}


def pool(*devices, **counter_sets):
    slices = [builders.resource_slice("n1", *devices, count=1 + bool(counter_sets))]
    if counter_sets:
        sets = [{"name": name, "counters": amounts(item)} for name, item in counter_sets.items()]
        slices.append(builders.resource_slice("n1", name="counters", count=2))
        slices[1]["spec"] = {**slices[1]["spec"], "sharedCounters": sets}
        del slices[1]["spec"]["devices"]
    return slices


CARD, PART = {"uuid": "GPU-1"}, {"parentUUID": "GPU-1"}
#: The share of the device "x".
LAYOUTS = {
    "unequal memory": (pool(device("x", PART, "10Gi"), device("y", PART, "30Gi")), 0.25),
    "one without memory": (pool(device("x", PART, "10Gi"), device("y", PART)), 0.5),
    "a card beside its partitions": (pool(device("x", CARD, "40Gi"), device("y", PART, "5Gi")), 1),
    "a partition beside its card": (
        pool(device("x", PART, "5Gi"), device("y", CARD, "40Gi")),
        0.125,
    ),
    "only counters of size 1": (pool(device("x", a={"s0": 1}), a={"s0": 1, "s1": 1}), 0.5),
    "two sets of one card": (
        pool(device("x", PART, a={"n": 1}, b={"n": 2}), a={"n": 4}, b={"n": 4}),
        0.5,
    ),
    "power that cards share": (
        pool(device("x", CARD, a={"w": 3}), device("y", {"uuid": "GPU-2"}, a={"w": 3}), a={"w": 9}),
        1,
    ),
    "two cards combined": (
        pool(
            device("x", a={"n": 4}, b={"n": 4}),
            device("y", CARD, a={"n": 4}),
            device("z", {"uuid": "GPU-2"}, b={"n": 4}),
            a={"n": 4},
            b={"n": 4},
        ),
        2,
    ),
}


@pytest.mark.parametrize("case", LAYOUTS)
def test_the_layout_of_a_card(charge, case):
    slices, expected = LAYOUTS[case]
    assert charge(slices, team=[builders.result(GPU, "n1", "x")]) == {"team": expected}


def test_a_share_of_a_partition_is_a_part_of_a_part(charge):
    shareable = device("x", PART, "10Gi") | {"allowMultipleAllocations": True}
    result = builders.result(GPU, "n1", "x", **share(memory="5Gi"))
    assert charge(pool(shareable, device("y", PART, "10Gi")), team=[result]) == {"team": 0.25}


def test_shares_without_a_capacity_divide_their_device(charge):
    result = builders.result(GPU, "n1", "x", **share())
    slices = pool(device("x") | {"allowMultipleAllocations": True})
    assert charge(slices, one=[result], three=[result] * 3) == {"one": 0.25, "three": 0.75}


def test_the_table_has_the_cards_in_place_of_the_partitions(tmp_path):
    status = builders.allocated(builders.result(GPU, "n1", "x"))
    status["allocation"]["allocationTimestamp"] = "2026-01-01T10:00:00Z"
    claim = builders.claim("c", builders.request("r"), namespace="team", status=status)
    file = write(tmp_path / "cluster", *LAYOUTS["unequal memory"][0], claim)

    header, row = dra("devices", "--by=namespace", "-f", file).out.splitlines()

    assert "PARTITIONS" not in header
    assert dict(zip(header.split(), row.split(), strict=True))["CARDS"] == "0.25"
    assert "2026-01-01T10:00:00Z" in dra("devices", "-o", "wide", "-f", file).out
