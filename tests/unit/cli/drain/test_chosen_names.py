"""Only ``--name`` changes a maintenance whose name somebody chose."""

import pytest

from dra_cli.commands.drain.derived_names import default_name
from dra_core.control.maintenance import ASKED, DERIVED_NAME, PATH, POLICY_LABEL, Selector
from dra_testing.objects.builders import device
from dra_testing.operator.drain_commands import item

BY_DRA = {"annotations": {ASKED: "0"}}


@pytest.fixture
def lab(lab):
    for pool in ("n1", "n2"):
        lab.publish(*(device(f"{pool}d{number}") for number in range(4)), pool=pool)
    return lab


def items(*names):
    return [item(name, pool=name[:2]) for name in names]


def derived(*names):
    return default_name([Selector.read(entry) for entry in items(*names)])


@pytest.mark.parametrize("selection", ["--node=n1", "n1d0", "n1d0 n1d1"])
def test_a_colleagues_cordon_outlasts_every_undrain(lab, selection):
    cordoned = selection.split()[0]
    lab.run(f"cordon {cordoned} --name=ticket-471100 --reason=broken", f"drain {selection}")
    for _ in range(3):
        done = lab.dra(f"undrain {selection}")
        assert done.status == 1
        assert list(lab.devices()) == ["ticket-471100"]
        assert done.err.endswith("run: dra undrain --name ticket-471100\n")


@pytest.mark.parametrize("name", ["ticket-471100", "n1-471100", "n1-n1d0-471100", "n1-n1d0-abc123"])
def test_a_changed_maintenance_of_0_12_0_with_a_lookalike_name_is_not_shrunk(lab, name):
    lab.store(name, *items("n1d0", "n1d1"), metadata=BY_DRA)
    lab.edit(name, reason="changed")
    assert lab.dra("undrain n1d0").status == 1
    assert lab.devices() == {name: ["n1d0", "n1d1"]}


@pytest.mark.parametrize(
    ("name", "entry", "selection"),
    [
        pytest.param("n1-abc123", {"node": "n1"}, "--node=n1", id="a node is never shrunk"),
        pytest.param("n1-n1d05-abc123", item("n1d00"), "n1d00", id="not its first device"),
    ],
)
def test_a_lookalike_of_0_12_0_is_kept_among_many_devices(lab, name, entry, selection):
    lab.publish(*(device(f"n1d{number:02}") for number in range(40)))
    lab.store(name, entry, metadata=BY_DRA)
    lab.edit(name, reason="changed")
    assert lab.dra(f"undrain {selection}").status == 1
    assert list(lab.devices()) == [name]


def test_an_unnamed_drain_does_not_adopt_a_lookalike(lab):
    lab.store("ticket-471100", *items("n1d0"), metadata=BY_DRA)
    lab.edit("ticket-471100", evict=False)
    lab.run("drain n1d0")
    assert list(lab.devices()) == [derived("n1d0"), "ticket-471100"]


def test_a_renamed_copy_of_an_unnamed_drain_has_a_chosen_name(lab):
    lab.store("copy", *items("n1d0"), metadata={"annotations": {DERIVED_NAME: derived("n1d0")}})
    assert lab.dra("undrain n1d0").status == 1
    assert list(lab.devices()) == ["copy"]


def test_the_advice_returns_only_the_device(lab):
    lab.run("drain n1d0 n1d1 --name=fans")
    advice = lab.dra("undrain n1d0").err.partition("run: dra ")[2]
    assert advice.endswith(" --name fans\n")
    lab.run(advice)
    assert lab.devices() == {"fans": ["n1d1"]}


@pytest.mark.parametrize("is_from_0_12_0", [False, True])
def test_an_unnamed_drain_stays_unnamed_while_it_shrinks(lab, is_from_0_12_0):
    names = ["n1d0", "n1d1", "n2d0"]
    if is_from_0_12_0:
        lab.store(derived(*names), *items(*names))
    else:
        lab.run(f"drain {' '.join(names)}")
    for number, name in enumerate(names, 1):
        lab.run(f"undrain {name}")
        assert lab.out_of_service() == set(names[number:])


def test_a_drain_that_was_shrunk_without_the_annotation_counts_as_named(lab):
    name = derived("n1d0", "n2d0", "n2d3")
    lab.store(name, *items("n1d0", "n2d0", "n2d3"), metadata=BY_DRA)
    lab.edit(name, devices=items("n2d0", "n2d3"))

    refused = lab.dra("undrain n2d0")

    assert refused.status == 1
    assert lab.devices() == {name: ["n2d0", "n2d3"]}
    lab.run(refused.err.partition("run: dra ")[2])
    assert lab.devices() == {name: ["n2d3"]}


def test_a_name_returns_devices_from_the_further_parts_of_its_drain_alone(lab):
    drain = "drain n1d0 n1d1 n1d2 --name=fans"
    lab.run(drain, "undrain n1d1 n1d2 --name=fans", drain)
    lab.store("fans-202601", *items("n1d1", "n1d3"))
    lab.edit("fans-202601", reason="changed")
    done = lab.dra("undrain n1d1 --name=fans")
    assert sorted(lab.devices().values()) == [["n1d0"], ["n1d1", "n1d3"], ["n1d2"]]
    assert done.status == 1
    assert "fans-202601 still holds n1/n1d1" in done.err


def test_a_name_leaves_an_unnamed_drain_of_the_device(lab):
    lab.run("drain n1d0 --name=fans", "cordon n1d0")
    assert lab.dra("undrain n1d0 --name=fans").status == 1
    assert list(lab.devices()) == [derived("n1d0")]


def test_an_unknown_name_changes_nothing(lab):
    lab.run("drain n1d0")
    assert lab.dra("undrain n1d0 --name=fans").status == 2
    assert lab.out_of_service() == {"n1d0"}


@pytest.mark.parametrize("kind", ["repair", "managed", "refused"])
def test_a_name_does_not_shrink_what_must_stay_whole(lab, kind):
    metadata = {"labels": {POLICY_LABEL: "p"}} if kind == "repair" else {}
    manager = "helm" if kind == "managed" else "dra"
    lab.store("fans", *items("n1d0", "n1d1"), manager=manager, metadata=metadata)
    if kind == "refused":
        lab.api.ok("PATCH", f"{PATH}/fans/status", {"status": {"phase": "Refused"}})
    assert lab.dra("undrain n1d0 --name=fans").status == 1
    assert lab.devices() == {"fans": ["n1d0", "n1d1"]}
