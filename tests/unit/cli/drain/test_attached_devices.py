"""``--node`` does not select attached devices, and the error says how to drain them."""

import pytest

from dra_testing.objects import builders
from dra_testing.operator.drain_commands import DRIVER, RESOURCES, DrainCommands

DISKS = "disks.example.com"
HINT = "is drained by name: give POOL/DEVICE from dra devices, without --node"


@pytest.fixture
def commands(embedded_api, tmp_path):
    """The node n2 has a device of its own. Every node can use the disk."""
    commands = DrainCommands(embedded_api, tmp_path)
    commands.publish({"name": "fpga-0"}, pool="n2")
    spec = {"driver": DISKS, "allNodes": True, "devices": [{"name": "disk-0"}]}
    spec["pool"] = {"name": "array", "generation": 1, "resourceSliceCount": 1}
    body = builders.resource("ResourceSlice", "array", spec)
    embedded_api.ok("POST", f"{RESOURCES}/resourceslices", body)
    return commands


@pytest.fixture
def attached(commands):
    claims = f"{RESOURCES}/namespaces/default/resourceclaims"
    commands.api.ok("POST", claims, builders.claim("user", builders.request("r", "any")))
    status = builders.allocated(builders.result(DISKS, "array", "disk-0"))
    commands.api.ok("PATCH", f"{claims}/user/status", {"status": status})


@pytest.mark.usefixtures("attached")
@pytest.mark.parametrize(
    "flags", ["--node=n1", f"--node=n1 --driver={DISKS}", f"--node=n2 --driver={DISKS}"]
)
def test_the_error_says_that_attached_devices_are_drained_by_name(commands, flags):
    done = commands.dra(f"drain {flags}")
    assert done.status == 2
    assert HINT in done.err


@pytest.mark.usefixtures("attached")
def test_the_name_selects_the_attached_device(commands):
    assert "1 device" in commands.run("drain array/disk-0 --dry-run=client").out


@pytest.mark.usefixtures("attached")
def test_the_attached_device_of_another_driver_is_not_mentioned(commands):
    assert HINT not in commands.dra(f"drain --node=n1 --driver={DRIVER}").err


def test_nothing_is_said_while_no_such_device_is_in_use(commands):
    assert commands.dra("drain --node=n1").err == (
        "dra: no device matches --node 'n1'; there are: n2\n"
    )
