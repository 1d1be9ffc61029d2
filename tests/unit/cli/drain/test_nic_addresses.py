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


@pytest.fixture(params=STORED)
def stored_name(nics, request):
    """Stores a drain that has an item for each function, and returns its name."""
    nic, stored = STORED[request.param]
    if nic:
        nics.publish(nic, driver=NET)
    nics.store(default_name(stored), *(item.to_json() for item in stored))
    return default_name(stored)


def test_a_stored_drain_of_functions_ends_by_its_name(nics, stored_name):
    nics.run(f"undrain --name {stored_name}")
    assert items(nics) == []


@pytest.mark.parametrize("flags", ["", "--dry-run"])
@pytest.mark.parametrize("nic", [[NIC], []], ids=["published", "not published"])
def test_undrain_of_a_nic_names_the_drain_that_holds_its_functions(nics, nic, flags):
    nics.publish(*nic, driver=NET)
    stored = [*(Selector(NET, "n1", "nic") for _ in nic), *FUNCTION_ITEMS]
    nics.store(default_name(stored), *(item.to_json() for item in stored))
    done = nics.run(f"undrain {PORT} {flags}")
    assert f"DeviceMaintenance {default_name(stored)} still holds n1/vf-0, n1/vf-1" in done.err
    assert "none of the devices" not in done.out


def test_the_advice_of_undrain_returns_the_functions(nics):
    nics.store(default_name(FUNCTION_ITEMS), *(item.to_json() for item in FUNCTION_ITEMS))
    advice = nics.run(f"undrain {PORT}").err.partition("run: dra ")[2].splitlines()[0]
    nics.run(advice)
    assert items(nics) == []


def test_a_drain_by_address_covers_the_functions_that_a_stored_drain_lacks(lab):
    function = device("vf", {"pciAddress": "0000:3b:00.2", "isSriovVf": True})
    lab.publish(NIC, function, driver=NET)
    stored = Selector(NET, "n1", "nic")
    lab.store(default_name([stored]), stored.to_json())
    assert "vf, virtual functions of the card" in lab.run(f"drain {PORT}").out


def test_the_drain_of_a_function_outlasts_that_of_its_nic(nics):
    nics.publish(NIC, driver=NET)
    assert "Also taking" not in nics.run(f"drain {ADDRESSES[0]}").out
    nics.run(f"drain {PORT}")
    nics.dra(f"undrain {PORT}")
    assert items(nics) == [[FUNCTION_ITEMS[0].to_json()]]
