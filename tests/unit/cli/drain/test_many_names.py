"""A drain with many names: its limit, its cost, and who owns its supplements."""

import pytest

from dra_core.control.maintenance import DEVICES_MAX, KIND, PATH
from dra_testing.objects.builders import device
from dra_testing.operator.drain_commands import board, item
from dra_testing.programs import work

AT = "resource.kubernetes.io/pciBusID"


def metadata(lab):
    return {m["metadata"]["name"]: m["metadata"] for m in lab.api.ok("GET", PATH)["items"]}


def owners(lab):
    """The ``ownerReferences`` of each maintenance but ``fans``."""
    return [data.get("ownerReferences") for name, data in metadata(lab).items() if name != "fans"]


def reference(lab):
    return [{**KIND, "name": "fans", "uid": metadata(lab)["fans"]["uid"]}]


@pytest.fixture
def supplemented(lab):
    """The drain ``fans`` of two boards, with a supplement for a new region of each."""
    lab.run("drain b0 b1 --name=fans")
    lab.publish(*board("b0", regions=["new"]), *board("b1", regions=["new"]))
    lab.run("drain b0 b1 --name=fans")
    return lab


def test_a_drain_owns_the_supplement_with_its_cards(lab):
    lab.publish(*(device(f"gpu-{n}", {"uuid": f"U{n}"}) for n in range(65)))
    lab.run(f"cordon {' '.join(f'gpu-{n}' for n in range(65))} --name=fans")
    assert owners(lab) == [reference(lab)]
    assert "ownerReferences" not in metadata(lab)["fans"]


def test_a_drain_owns_the_supplement_with_new_partitions(supplemented):
    assert owners(supplemented) == [reference(supplemented)]


def test_a_drain_does_not_own_the_devices_that_were_returned_and_drained_again(lab):
    lab.run("drain b0 b1 --name=fans", "undrain b0 --name=fans", "drain b0 b1 --name=fans")
    assert owners(lab) == [None]


def disown(lab):
    (name,) = metadata(lab).keys() - {"fans"}
    lab.api.ok("PATCH", f"{PATH}/{name}", {"metadata": {"ownerReferences": None}})


def test_a_stored_supplement_gets_no_owner(supplemented):
    disown(supplemented)
    supplemented.run("drain b0 b1 --name=fans")
    assert owners(supplemented) == [None]


def test_a_new_drain_owns_the_supplement_that_an_earlier_one_has_left(supplemented):
    disown(supplemented)
    supplemented.api.ok("DELETE", f"{PATH}/fans")
    supplemented.run("drain b0 b1 --name=fans")
    assert owners(supplemented) == [reference(supplemented)]


def test_a_new_drain_relies_on_no_supplement_that_awaits_the_garbage_collector(lab):
    lab.publish(*(device(f"gpu-{n}", {"uuid": f"U{n}"}) for n in range(65)))
    command = f"cordon {' '.join(f'gpu-{n}' for n in range(65))} --name=fans"
    lab.run(command)
    lab.api.ok("DELETE", f"{PATH}/fans")
    lab.run(command)
    assert owners(lab) == [reference(lab)]


def test_a_supplement_stays_owned_while_both_shrink(supplemented):
    supplemented.run("undrain b0 --name=fans")
    assert owners(supplemented) == [reference(supplemented)]
    supplemented.run("undrain b1 --name=fans")
    assert supplemented.specs() == {}


def test_the_last_name_returns_nothing_that_a_supplement_holds_for_another(supplemented):
    supplemented.edit("fans", devices=[item("b1")])
    assert "b0-new" not in supplemented.run("undrain b1 --name=fans --dry-run").out
    assert owners(supplemented) == [reference(supplemented)]
    supplemented.run("undrain b1 --name=fans")
    assert supplemented.out_of_service() == {"b0-new"}
    assert owners(supplemented) == [None]


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize(
    "command", ["drain", "cordon", "drain --dry-run", "cordon --name=a --dry-run=client"]
)
def test_too_many_names_are_refused_with_the_limit_and_a_way_on(lab, command):
    names = [f"d{n}" for n in range(DEVICES_MAX + 1)]
    lab.publish(*map(device, names))
    done = lab.dra(f"{command} {' '.join(names)}")
    assert done.status == 1
    assert "would name 129 devices or cards, the limit is 128; split them" in done.err
    assert "--node" in done.err
    assert lab.specs() == {}


def function(n):
    address = f"0000:{0x10 + n // 32:02x}:{2 + n % 32 // 8:02x}.{n % 8}"
    return address, device(f"d{n}", {AT: address, "isSriovVf": True})


def functions(count):
    buses = range(0x10, 0x10 + count // 32)
    ports = [device(f"p{bus}", {AT: f"0000:{bus:02x}:00.0", "sriovVfs": 32}) for bus in buses]
    return [*(function(n)[1] for n in range(count)), *ports]


def cards(count):
    return [device(f"d{n}", {"uuid": f"U{n}"}) for n in range(count)]


def instances(count):
    return [device(f"d{n}", {"uuid": f"U{n}", "parentUUID": f"G{n // 4}"}) for n in range(count)]


#: What is published, and the argument for the device with a number.
SHAPES = {
    "functions by name": (functions, "d{}".format),
    "functions by address": (functions, lambda n: function(n)[0]),
    "cards by name": (cards, "d{}".format),
    "cards by UUID": (cards, "U{}".format),
    "instances by name": (instances, "d{}".format),
    "instances by UUID": (instances, "U{}".format),
}


@pytest.mark.slow
@pytest.mark.parametrize(("devices", "argument"), SHAPES.values(), ids=SHAPES)
def test_four_times_the_names_among_four_times_the_devices_cost_four_times_the_work(
    lab, devices, argument
):
    def cost(count):
        lab.publish(*devices(2 * count))
        words = " ".join(map(argument, range(count)))
        lab.run(f"drain {words} --dry-run=client")  # imports, and compiles the expressions
        return [
            work.steps(lambda command=command: lab.run(f"{command} {words}"))
            for command in ("drain", "drain", "undrain")
        ]

    first, repeated, undone = (many / few for few, many in zip(cost(32), cost(128), strict=True))
    assert first < 5
    assert repeated < 5
    assert undone < 5
