"""A share counts at its value, so the way one user writes it keeps nobody else from the device."""

import pytest

from dra_driver import api
from dra_testing.driver.claims_in_memory import ClaimsHarness

AMOUNTS = {
    "zeros before the number": "0" * 600 + "1G",
    "zeros before the exponent": "1e" + "0" * 5000 + "9",
    "exponent that overflows": f"1e{2**32 + 9}",
}


@pytest.fixture
def node(tmp_path):
    harness = ClaimsHarness(tmp_path)
    harness.start()
    capacity = {"memory": api.Capacity(api.Quantity("80G"))}
    device = api.Device("gpu-0", capacity=capacity, allow_multiple_allocations=True)
    harness.controller.hardware.set_pools([api.Pool("n1", (device,))])
    yield harness
    harness.stop()


def prepare_share(node, name, memory):
    node.server.allocate(name, "gpu-0")
    (result,) = node.server.claims[name]["status"]["allocation"]["devices"]["results"]
    result |= {"shareID": name, "consumedCapacity": {"memory": memory}}
    return node.prepare(name)


@pytest.mark.parametrize("amount", AMOUNTS.values(), ids=AMOUNTS)
def test_the_rest_of_the_device_is_prepared_for_others(node, amount):
    assert prepare_share(node, "odd", amount) == ""

    assert prepare_share(node, "other", "79G") == ""
    assert "too little 'memory' capacity left" in prepare_share(node, "third", "1")
    assert amount in node.checkpoint("odd").read_text()
