"""The attacher ``fabric`` and the driver profile ``fabric`` with a simulated fabric manager."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from dra_core import wire
from dra_core.errors import PreparationFailed
from dra_core.names import DeviceName, DriverName, NodeName, PoolName
from dra_driver import api as driver_api
from dra_driver.profiles.fabric import NODE_READY, Agent, FabricProfile
from dra_fabric_client import Attachment, Client, RequestError, Unreachable
from dra_operator.api import (
    Attacher,
    AttachFailed,
    AttachmentOwner,
    AttachRequest,
    Context,
    DeviceId,
    InvalidValue,
    RetryLater,
)
from dra_operator.attachers.fabric import FabricAttacher
from dra_operator.attaching import attacher_loader
from dra_testing.operator.attaching_processes import FabricProcess
from testcluster.polling import wait_for

DRIVER = DriverName("fabric.example.com")
OWNER = AttachmentOwner("cluster", "ns", "c", "uid-1")
ANOTHER = AttachmentOwner("cluster", "ns", "d", "uid-2")
TIMEOUT = 5.0


def device(name: str) -> DeviceId:
    return DeviceId(DRIVER, PoolName("fabric"), DeviceName(name))


def wanted(name: str = "fab-0", node: str = "n1", owner: AttachmentOwner = OWNER) -> AttachRequest:
    return AttachRequest(device(name), node, owner)


@pytest.fixture
def manager(tmp_path: Path) -> Iterator[FabricProcess]:
    with FabricProcess(tmp_path / "log", "--latency=0.2", "--slots=2", "--devices=4") as made:
        yield made


@pytest.fixture
def attacher(manager: FabricProcess) -> Attacher:
    (made,) = attacher_loader.load({DRIVER: "fabric"}, {DRIVER: {"url": manager.url}}).values()
    return made


def attach(attacher: Attacher, name: str = "fab-0", **options: Any) -> None:
    request = wanted(name, **options)
    wait_for("it is attached", lambda: attacher.attach(request, TIMEOUT).done)
    attacher.verify(request, TIMEOUT)


def detach(attacher: Attacher, name: str = "fab-0", **options: Any) -> None:
    request = wanted(name, **options)
    wait_for("it is detached", lambda: attacher.detach(request.device, request.owner, TIMEOUT).done)


def test_a_device_is_attached_once_listed_with_its_owner_and_detached(
    manager: FabricProcess, attacher: Attacher
) -> None:
    assert not attacher.attach(wanted(), TIMEOUT).done
    attach(attacher)
    attach(attacher)
    (found,) = attacher.list_attachments(TIMEOUT)
    assert (found.device, found.node, found.owner) == (device("fab-0"), "n1", OWNER)
    detach(attacher)
    assert attacher.list_attachments(TIMEOUT) == []
    detach(attacher)


def test_the_attacher_recovers_from_lost_requests_and_late_responses(
    manager: FabricProcess, attacher: Attacher
) -> None:
    manager.client.add_fault(operation="attach", kind="lose")
    manager.client.add_fault(operation="attach", kind="lose-answer")
    for _ in range(2):
        with pytest.raises(RetryLater):
            attacher.attach(wanted(), TIMEOUT)
    attach(attacher)
    assert len(manager.attachments()) == 1
    manager.client.add_fault(operation="attach", kind="late", seconds=1.0)
    with pytest.raises(RetryLater):
        attacher.attach(wanted("fab-1"), 0.3)
    wait_for("the fabric attaches it anyway", lambda: len(manager.attachments()) == 2)
    attach(attacher, "fab-1")
    assert len(manager.attachments()) == 2


def test_a_second_attachment_is_removed(manager: FabricProcess, attacher: Attacher) -> None:
    manager.client.add_fault(operation="attach", kind="twice")
    attacher.attach(wanted(), TIMEOUT)
    assert len(manager.attachments()) == 2
    attach(attacher)
    assert len(manager.attachments()) == 1


def test_a_device_can_be_attached_to_another_node(
    manager: FabricProcess, attacher: Attacher
) -> None:
    attach(attacher, node="n1")
    attach(attacher, node="n2")
    (found,) = manager.attachments()
    assert found.node == "n2"


def test_a_busy_device_and_a_full_node_are_retried_and_a_refusal_is_final(
    manager: FabricProcess, attacher: Attacher
) -> None:
    attach(attacher, "fab-0")
    with pytest.raises(RetryLater, match="fab-0 is already attached to n1"):
        attacher.attach(wanted("fab-0", owner=ANOTHER), TIMEOUT)
    attach(attacher, "fab-1")
    with pytest.raises(RetryLater, match="2 slots, all in use"):
        attacher.attach(wanted("fab-2"), TIMEOUT)
    manager.client.add_fault(operation="attach", kind="refuse")
    with pytest.raises(AttachFailed) as refused:
        attacher.attach(wanted("fab-3", node="n2"), TIMEOUT)
    assert refused.value.reason == "PortDown"
    with pytest.raises(AttachFailed, match="no device 'unknown'"):
        attacher.attach(wanted("unknown", node="n2"), TIMEOUT)
    with pytest.raises(AttachFailed, match="set bindsToNode"):
        attacher.attach(wanted("fab-3", node=""), TIMEOUT)


def test_a_link_that_is_down_is_not_verified(manager: FabricProcess, attacher: Attacher) -> None:
    manager.client.update_settings(linksDown=["fab-0"])
    wait_for("it is attached", lambda: attacher.attach(wanted(), TIMEOUT).done)
    with pytest.raises(RetryLater, match="link of fab-0 on node n1 is not up"):
        attacher.verify(wanted(), TIMEOUT)
    manager.client.update_settings(linksDown=[])
    attacher.verify(wanted(), TIMEOUT)


def test_attachments_without_an_owner_are_not_listed(
    manager: FabricProcess, attacher: Attacher
) -> None:
    manager.client.attach("fab-3", "n1", {"by": "hand"}, TIMEOUT)
    assert attacher.list_attachments(TIMEOUT) == []


def test_an_unreachable_manager_is_retried(manager: FabricProcess, attacher: Attacher) -> None:
    manager.stop()
    with pytest.raises(RetryLater, match="no answer"):
        attacher.list_attachments(TIMEOUT)
    with pytest.raises(Unreachable):
        Client(manager.url).devices(TIMEOUT)


@pytest.mark.parametrize(
    ("chosen", "options", "message"),
    [
        (
            {DRIVER: "unknown"},
            {},
            "--attacher fabric.example.com=unknown: unknown attacher; installed: delay, fabric",
        ),
        ({}, {DRIVER: {"url": "x"}}, "also needs --attacher"),
        ({DRIVER: "fabric"}, {DRIVER: {"url": "x"}}, "'x' is not valid; use http://HOST:PORT"),
        ({DRIVER: "fabric"}, {DRIVER: {"port": "1"}}, "unknown option 'port'; use url or pool"),
        ({DRIVER: "fabric"}, {DRIVER: {"token hunter2": "="}}, "unknown option 'token'; use"),
    ],
)
def test_invalid_settings_are_explained(
    chosen: dict[str, str], options: dict[str, dict[str, str]], message: str
) -> None:
    with pytest.raises(InvalidValue) as error:
        attacher_loader.load(chosen, options)
    assert message in str(error.value)


def test_invalid_requests_are_refused(manager: FabricProcess) -> None:
    with pytest.raises(RequestError, match="kind must be one of"):
        manager.client.add_fault(kind="unknown")
    assert FabricAttacher(Context(DRIVER, {"url": manager.url})).list_attachments(TIMEOUT) == []


# -- driver


def profile(manager: FabricProcess, node: str | None = "n1", **options: str) -> FabricProfile:
    known = {option.name: option.default for option in FabricProfile.OPTIONS}
    known |= {"url": manager.url, **options}
    where = None if node is None else NodeName(node)
    folder = None if node is None else Path("/plugin")
    return FabricProfile(driver_api.Context(DRIVER, where, folder, lambda: known))


def published(*made: FabricProfile) -> dict[str, list[str]]:
    pools = [pool for instance in made for pool in instance.pools()]
    return {str(pool.name): [str(d.name) for d in pool.devices] for pool in pools}


def test_no_device_is_published_twice(manager: FabricProcess, attacher: Attacher) -> None:
    made, publisher = profile(manager, local="2"), profile(manager, None)
    fabric_pool = [f"fab-{index}" for index in range(4)]
    nothing = {"n1": ["local-0", "local-1"], "fabric": fabric_pool}
    assert published(made, publisher) == nothing
    attach(attacher, "fab-1")
    assert manager.attachments()
    assert published(made, publisher) == nothing
    # Out of the inventory, still on the node: for as long as it is attached it is the fabric's.
    manager.client.update_settings(devices=1)
    assert published(made, publisher) == {"n1": ["local-0", "local-1"], "fabric": ["fab-0"]}


def test_the_node_condition_is_added_if_nodes_confirm_devices(manager: FabricProcess) -> None:
    made = profile(manager, None)
    data = wire.device_to_json(made.pools()[0].devices[0])
    assert data["bindsToNode"] is True
    assert data["bindingConditions"] == ["fabric.example.com/Attached"]
    assert data["bindingFailureConditions"] == ["fabric.example.com/AttachFailed"]
    made = profile(manager, None, confirm="yes")
    data = wire.device_to_json(made.pools()[0].devices[0])
    assert data["bindingConditions"] == ["fabric.example.com/Attached", NODE_READY]
    assert NODE_READY in FabricAttacher.EXTERNAL_CONDITIONS


def test_a_claim_is_prepared_only_if_its_device_is_attached_to_the_node(
    manager: FabricProcess, attacher: Attacher
) -> None:
    made = profile(manager)
    result = driver_api.AllocationResult("r", *device("fab-2"))
    claim = wire.claim_from_json(
        {"metadata": {"name": "c", "namespace": "ns", "uid": "uid-1"}, "spec": {"devices": {}}}
    )
    with pytest.raises(PreparationFailed, match="is not attached to node 'n1'"):
        made.prepare(claim, [result])
    attach(attacher, "fab-2", node="n2")
    with pytest.raises(PreparationFailed, match="is not attached to node 'n1'"):
        made.prepare(claim, [result])
    detach(attacher, "fab-2")
    attach(attacher, "fab-2", owner=ANOTHER)
    (edits,) = made.prepare(claim, [result])
    assert edits.env == {"FABRIC_DEVICE_2": "fab-2"}


VARIABLES = {
    "a local device alone": {
        "local-0": {"FABRIC_LOCAL_DEVICE_0": "local-0", "FABRIC_DEVICE_0": "local-0"}
    },
    "the same number": {
        "local-2": {"FABRIC_LOCAL_DEVICE_2": "local-2"},
        "fab-2": {"FABRIC_DEVICE_2": "fab-2"},
    },
    "different numbers": {
        "fab-2": {"FABRIC_DEVICE_2": "fab-2"},
        "local-0": {"FABRIC_LOCAL_DEVICE_0": "local-0", "FABRIC_DEVICE_0": "local-0"},
    },
}


@pytest.mark.parametrize("variables", VARIABLES.values(), ids=VARIABLES)
def test_each_device_of_a_claim_has_a_variable_of_its_own(manager, attacher, variables):
    attach(attacher, "fab-2")
    claim = wire.claim_from_json(
        {"metadata": {"name": "c", "namespace": "ns", "uid": "uid-1"}, "spec": {"devices": {}}}
    )
    results = []
    for name in variables:
        pool = "n1" if name.startswith("local") else "fabric"
        results.append(driver_api.AllocationResult("r", DRIVER, PoolName(pool), DeviceName(name)))

    edits = profile(manager, local="3").prepare(claim, results)

    assert [item.env for item in edits] == list(variables.values())


def test_the_agent_confirms_attached_devices_again_after_a_while() -> None:
    items = [
        Attachment(1, "fab-0", "n1", {}, "attached", "up"),
        Attachment(2, "fab-1", "n1", {}, "attaching", "up"),
    ]
    confirmed: list[str] = []
    trouble: list[driver_api.DraError] = [PreparationFailed("once more")]
    seconds = [0.0]

    def confirm(item: Attachment) -> None:
        confirmed.append(item.device)
        if trouble:
            raise trouble.pop()

    agent = Agent(lambda: items, confirm, lambda: seconds[0])
    agent.confirm_all()
    agent.confirm_all()
    agent.confirm_all()
    assert confirmed == ["fab-0", "fab-0"]
    seconds[0] = 20.0
    agent.confirm_all()
    assert confirmed == ["fab-0"] * 3
