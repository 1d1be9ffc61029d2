"""``dra drain`` with the address or the name of a NIC that has virtual functions."""

import pytest

from dra_cli.commands.drain.derived_names import default_name
from dra_core.control.maintenance import Selector
from dra_testing.objects.builders import device

NET, SRIOV = "dra.net", "sriov.example.com"
PORT = "0000:3b:00.0"
NIC = device("nic", {"pciAddress": PORT})
BUS_ID = "resource.kubernetes.io/pciBusID"
ADDRESSES = "0000:3b:02.0", "0000:3b:02.1"
FUNCTIONS = [device(f"vf-{a[-1]}", {BUS_ID: a, "pfPciAddress": PORT}) for a in ADDRESSES]
FUNCTION_ITEMS = [Selector(SRIOV, "n1", address=address) for address in ADDRESSES]


@pytest.fixture
def nics(lab):
    lab.publish(*FUNCTIONS, driver=SRIOV)
    return lab


def items(lab):
    return [spec["devices"] for spec in lab.specs().values()]


@pytest.mark.parametrize("driver", [NET, SRIOV], ids=["published", "not published"])
def test_an_address_is_one_item_that_later_functions_match(nics, driver):
    if driver == NET:
        nics.publish(NIC, driver=NET)
    done = nics.run(f"drain {PORT}", f"drain {PORT}")
    assert "vf-1, virtual functions of the card" in done.out
    assert items(nics) == [[{"driver": driver, "pool": "n1", "pciAddress": PORT}]]
    nics.run(f"undrain {PORT}")
    assert items(nics) == []


def test_a_drain_by_name_warns_and_its_advice_covers_the_functions(nics):
    nics.publish(NIC, driver=NET)
    warning = nics.run("drain nic").err
    assert f"of {PORT} stay in service" in warning
    advice = warning.partition("run: dra ")[2].splitlines()[0]
    assert "virtual functions of the card" in nics.run(advice).out


STORED = {
    "a NIC by name, and its functions": (NIC, [Selector(NET, "n1", "nic"), *FUNCTION_ITEMS]),
    "only functions": (None, FUNCTION_ITEMS),
    "a NIC as a card, and its functions": (
        device("nic", {BUS_ID: PORT}),
        [Selector(NET, "n1", address=PORT), *FUNCTION_ITEMS],
    ),
}


@pytest.mark.parametrize(("nic", "stored"), STORED.values(), ids=STORED)
def test_a_stored_drain_is_found_by_its_address(nics, nic, stored):
    if nic:
        nics.publish(nic, driver=NET)
    name = default_name(stored)
    nics.store(name, *(item.to_json() for item in stored))
    nics.run(f"drain {PORT}")
    assert list(nics.specs()) == [name]
    nics.run(f"undrain {PORT}")
    assert items(nics) == []


def test_a_stored_drain_that_lacks_the_functions_says_how_to_cover_them(lab):
    function = device("vf", {"pciAddress": "0000:3b:00.2", "isSriovVf": True})
    lab.publish(NIC, function, driver=NET)
    stored = Selector(NET, "n1", "nic")
    lab.store(default_name([stored]), stored.to_json())
    warning = lab.run(f"drain {PORT}").err
    assert len(items(lab)) == 1
    advice = warning.partition("run: dra ")[2].splitlines()[0]
    assert "vf, virtual functions of the card" in lab.run(advice).out


def test_the_drain_of_a_function_outlasts_that_of_its_nic(nics):
    nics.publish(NIC, driver=NET)
    assert "Also taking" not in nics.run(f"drain {ADDRESSES[0]}").out
    nics.run(f"drain {PORT}")
    nics.dra(f"undrain {PORT}")
    assert items(nics) == [[FUNCTION_ITEMS[0].to_json()]]
