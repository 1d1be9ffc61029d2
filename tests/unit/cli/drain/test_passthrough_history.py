"""The commands find what was stored for a GPU while its passthrough device hid its UUID."""

import pytest

from dra_cli.commands.drain import drain
from dra_core.repair import device_repair
from dra_testing.objects.builders import device
from dra_testing.operator.drain_commands import DrainCommands

GPU, ADDRESS = "gpu.nvidia.com", "0000:18:00.0"
UUID = "GPU-a0000000-1111-2222-3333-444444444444"
AT = {"resource.kubernetes.io/pciBusID": ADDRESS}


@pytest.fixture
def commands(embedded_api, tmp_path, monkeypatch):
    monkeypatch.setattr(drain, "follow", lambda *_, **__: 0)
    commands = DrainCommands(embedded_api, tmp_path)
    passthrough = {"type": "vfio", "uuid": "b0000000-1111-5222-8333-555555555555"}
    gpu = device("gpu-0", {"type": "gpu", "uuid": UUID} | AT)
    commands.publish(gpu, device("gpu-vfio-0", passthrough | AT), driver=GPU)
    return commands


def add_repair(commands, name, **card):
    card = {"driver": GPU, "pool": "n1", "node": "n1", "device": "gpu-0", **card}
    record = device_repair.new(name, {"policy": "p", "card": card})
    commands.api.ok("POST", device_repair.PATH, record)


def test_the_uuid_finds_a_repair_that_names_only_the_address(commands):
    add_repair(commands, "old", pciAddress=ADDRESS)
    add_repair(commands, "of-another-card", pciAddress="0000:2a:00.0")
    repairs = commands.run(f"repair list {UUID} -ojson").json()["repairs"]
    assert [item["name"] for item in repairs] == ["old"]


def test_a_card_has_one_row_for_its_repairs_with_and_without_the_uuid(commands):
    add_repair(commands, "old", pciAddress=ADDRESS)
    add_repair(commands, "recent", pciAddress=ADDRESS, uuid=UUID)
    (card,) = commands.run("repair list --by=card -ojson").json()["cards"]
    assert card["repairs"] == ["old", "recent"]


def test_the_uuid_ends_a_drain_that_names_only_the_address(commands):
    commands.store("m", {"driver": GPU, "pool": "n1", "pciAddress": ADDRESS})
    commands.run(f"undrain {UUID} --name m")
    assert commands.specs() == {}
