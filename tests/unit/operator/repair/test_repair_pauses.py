"""The pause of a card's clients around its reset."""

import pytest

from dra_core.errors import InvalidField
from dra_core.repair.repair_policy import Spec
from dra_operator.repair.prometheus import Alert
from dra_testing.repair.fleet_simulation import CLIENTS, FleetWorld

BLIND = "NvidiaGpuUnmonitored"


def failed(cards=2, **spec):
    world = FleetWorld(cards, **spec)
    world.xid(world.cards[0], 48)
    return world


def is_whole(world):
    return world.clients_on("node") == list(CLIENTS) and not world.live("gate")


def test_without_a_pause_the_reset_is_refused_and_no_reboot_is_asked_for():
    world = failed(pauseClients=False)
    world.settle("Failed RepairFailed")
    assert "exit code 255: In use by another client" in world.repair()["message"]
    assert not world.reboot_requests


def test_the_clients_leave_once_the_card_is_empty_and_the_driver_is_the_last():
    world = FleetWorld()
    user, neighbour = map(world.schedule, world.cards)
    world.budget_open = False
    world.xid(world.cards[0], 48)
    world.run(20)
    assert not world.jobs
    world.budget_open = True
    world.settle("Returned")
    assert [name for name, _ in world.stopped] == list(CLIENTS), "the pause is the restart"
    assert world.stopped[-1] == ("plugin", ["plugin"])
    assert (world.evictions, [*world.pods_on]) == ([user], [neighbour])
    assert is_whole(world)


@pytest.mark.variation
@pytest.mark.parametrize("is_created", [False, True])
def test_vanished_slices_do_not_stall_the_reset_beside_a_neighbour(is_created):
    world = failed()
    world.schedule(world.cards[1])
    world.until(lambda: world.live("repair") if is_created else len(world.stopped) == 3)
    world.is_operator_up = is_created
    world.run(40, start=False)
    assert not world.slices()
    world.is_operator_up = True
    world.restart()
    world.settle("Returned")
    assert (len(world.stopped), world.evictions) == (3, [])


def test_the_pause_ends_without_the_operator_and_its_reset_never_starts():
    world = failed(attempts=1)
    world.until(lambda: len(world.stopped) == 3)
    world.is_operator_up = False
    world.skip(600)
    assert not world.clients_on("node")
    world.skip(200)
    assert is_whole(world)
    world.is_operator_up = True
    world.restart()
    world.settle("Failed PauseFailed")
    assert not world.resets


@pytest.mark.variation
def test_a_reset_that_hangs_keeps_the_clients_off_and_raises_the_alert():
    world = failed()
    world.hanging.add(world.cards[0])
    world.until(lambda: world.resets)
    world.skip(2400)
    assert world.outcomes() == ["Failed NeedsReboot"]
    assert (world.clients_on("node"), world.live("holder"), world.live("gate")) == ([], [], [])
    assert 'repair_resets_hanging{policy="p"} 1.0' in world.metrics.text()
    assert [call.args[2] for call in world.events.record.call_args_list].count(
        "RepairResetHangs"
    ) == 1
    world.reboot("node")
    world.settle("Returned")
    assert 'repair_resets_hanging{policy="p"} 0.0' in world.metrics.text()


@pytest.mark.variation
def test_a_node_has_one_pause_at_a_time_and_the_other_fault_is_not_lost():
    when = {"taints": [{"key": "gpu.nvidia.com/xid", "effects": ["NoSchedule"]}], "for": "0s"}
    world = failed(3, maxUnavailable=2, when=when)
    world.xid(world.cards[1], 48)
    world.until(lambda: world.stopped)
    world.xid(world.cards[2], 48)
    world.settle("Returned", "Returned", "Returned")
    assert (world.broken, world.drains) == (set(), {})


def test_a_full_node_gets_no_pause_until_it_has_spare_slots():
    world = failed()
    world.pod_slots = 4
    world.run(30)
    assert "runs 3 of 4 pods; it needs 2 spare slots" in world.repair()["message"]
    assert not world.jobs
    world.pod_slots = 5
    world.until(lambda: world.live("gate"))
    world.pod_slots = 4  # a rival was quicker than the gate
    world.run(10)
    assert not world.live("holder")
    world.pod_slots = 5
    world.settle("Returned")


def test_a_limit_range_that_would_cost_a_neighbour_refuses_the_policy():
    world = FleetWorld(dryRun=True)
    world.default_requests = {"cpu": "100m"}
    world.change()
    world.run(1)
    assert world.status["phase"] == "Refused"
    assert "the critical holder pod would request 100m cpu" in world.status["message"]


def test_no_pause_begins_if_the_claim_of_a_client_could_not_be_allocated_again():
    world = FleetWorld()
    world.exporter_tolerations = []
    world.change()
    world.run(1)
    assert "no pause could begin on node node: the client nvidia/exp" in world.status["message"]
    world.xid(world.cards[0], 48)
    world.run(30)
    assert "its claim does not tolerate the taint" in world.repair()["message"]
    assert not world.stopped
    world.exporter_tolerations = [{"operator": "Exists"}]
    world.settle("Returned")


@pytest.mark.variation
@pytest.mark.parametrize("how", ["dry run", "by hand", "holder deleted", "slow client"])
def test_an_interrupted_pause_lets_the_clients_back(how):
    world = failed(attempts=1)
    world.stop_seconds = 400 if how == "slow client" else 5
    world.until(lambda: world.stopped)
    if how == "dry run":
        world.change(dryRun=True)
    elif how == "by hand":
        world.change(maxUnavailable=0)
        world.drains.clear()
    elif how == "holder deleted":
        world.delete_pod(world.live("holder")[0]["metadata"]["name"])
        world.seconds += 1
        world.step()
    else:
        world.cordoned.add("node")  # or it would be retried
        world.skip(420)
    world.run(20)
    assert is_whole(world)
    assert not world.resets


def test_the_card_stays_out_while_a_client_is_not_ready():
    world = failed(waitTimeout="2m")
    world.start_seconds = 1000
    world.until(lambda: world.resets)
    world.skip(200)
    assert world.outcomes() == ["Failed RestartFailed"]
    assert "the client nvidia/plugin has no ready pod" in world.repair()["message"]


def test_the_end_of_an_alert_during_the_pause_is_no_recovery():
    world = FleetWorld(recipe="nvidia-alerts")
    card = world.cards[0]
    world.alert(card)
    world.until(lambda: world.stopped)
    world.alerts.clear()
    world.run(100)
    assert "waits for an evaluation after" in world.repair()["message"]
    world.alerts = [Alert(BLIND, {"UUID": card.uuid}, "", False, world.now())]
    world.skip(200)
    assert world.repair()["message"] == f"stays out while it has the alert {BLIND}"
    assert "the policy is blind for 1 card on node" in world.status["details"][0]
    world.alerts.clear()
    world.settle("Returned")


def test_an_alert_for_a_card_whose_slices_have_vanished_is_latched_later():
    world = FleetWorld(recipe="nvidia-alerts")
    world.alert(world.cards[0])
    world.until(lambda: not world.slices(), lambda _: None)
    world.alert(world.cards[1])
    world.run(2, lambda _: None)
    world.alerts.clear()
    world.run(20)
    assert world.held() == {"gpu-0", "gpu-1"}


def test_a_policy_says_that_it_is_blind():
    world = FleetWorld(recipe="nvidia-alerts")
    world.alerts = [Alert(BLIND, {}, "no series", True, world.now())]
    world.run(1)
    assert world.status["message"] == f"the policy is blind: alert {BLIND}: no series"
    assert world.status["conditions"][0]["status"] == "False"


JOB = {"template": "t"}


@pytest.mark.parametrize(
    ("spec", "text"),
    [
        ({"pauseClients": True}, "spec.repair is required with pauseClients"),
        ({"retestAfterReboot": True}, "spec.test is required with retestAfterReboot"),
        (
            {"pauseClients": True, "repair": JOB, "test": JOB, "when": {"alerts": [{"name": "A"}]}},
            "spec.when.blind is required with alerts and pauseClients",
        ),
        ({"repair": JOB | {"exitCodes": {"needsReboot": 9, "needsReplacement": 9}}}, "has 9 twice"),
        ({"maxFailed": "many"}, "'many' is not a number"),
    ],
)
def test_a_mistake_is_named(spec, text):
    with pytest.raises(InvalidField, match=text):
        Spec.read({"metadata": {}, "spec": {"when": {"unhealthy": True}} | spec})
