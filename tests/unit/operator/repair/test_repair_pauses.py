"""The pause of a card's clients around its reset."""

import pytest

from dra_core.errors import InvalidField
from dra_core.repair.repair_policy import Spec
from dra_operator.repair.prometheus import Alert
from dra_testing.repair.fleet_simulation import CLIENTS, FleetSimulation
from dra_testing.repair.xids import DOUBLE_BIT_ECC_ERROR

BLIND = "NvidiaGpuUnmonitored"


def failed(cards=2, **spec):
    cluster = FleetSimulation(cards, **spec)
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    return cluster


def is_whole(cluster):
    return cluster.clients_on("node") == list(CLIENTS) and not cluster.live("gate")


def test_without_a_pause_the_reset_is_refused_and_no_reboot_is_asked_for():
    cluster = failed(pauseClients=False)
    cluster.run_until_outcomes("Failed RepairFailed")
    assert "exit code 255: In use by another client" in cluster.repair()["message"]
    assert not cluster.reboot_requests


def test_the_clients_leave_once_the_card_is_empty_and_the_driver_is_the_last():
    cluster = FleetSimulation()
    user, neighbour = map(cluster.schedule, cluster.cards)
    cluster.budget_open = False
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.run(20)
    assert not cluster.jobs
    cluster.budget_open = True
    cluster.run_until_outcomes("Returned")
    assert [name for name, _ in cluster.stopped] == list(CLIENTS), "the pause is the restart"
    assert cluster.stopped[-1] == ("plugin", ["plugin"])
    assert (cluster.evictions, [*cluster.pods_on]) == ([user], [neighbour])
    assert is_whole(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("is_created", [False, True])
def test_vanished_slices_do_not_stall_the_reset_beside_a_neighbour(is_created):
    cluster = failed()
    cluster.schedule(cluster.cards[1])
    cluster.until(lambda: cluster.live("repair") if is_created else len(cluster.stopped) == 3)
    cluster.is_operator_up = is_created
    cluster.run(40, start=False)
    assert not cluster.slices()
    cluster.is_operator_up = True
    cluster.restart()
    cluster.run_until_outcomes("Returned")
    assert (len(cluster.stopped), cluster.evictions) == (3, [])


def test_the_pause_ends_without_the_operator_and_its_reset_never_starts():
    cluster = failed(attempts=1)
    cluster.until(lambda: len(cluster.stopped) == 3)
    cluster.is_operator_up = False
    cluster.skip(600)
    assert not cluster.clients_on("node")
    cluster.skip(200)
    assert is_whole(cluster)
    cluster.is_operator_up = True
    cluster.restart()
    cluster.run_until_outcomes("Failed PauseFailed")
    assert not cluster.resets


@pytest.mark.slow
def test_a_reset_that_hangs_keeps_the_clients_off_and_raises_the_alert():
    cluster = failed()
    cluster.hanging.add(cluster.cards[0])
    cluster.until(lambda: cluster.resets)
    cluster.skip(2400)
    assert cluster.outcomes() == ["Failed NeedsReboot"]
    assert (cluster.clients_on("node"), cluster.live("holder"), cluster.live("gate")) == (
        [],
        [],
        [],
    )
    assert 'repair_resets_hanging{policy="p"} 1.0' in cluster.metrics.text()
    assert [call.args[2] for call in cluster.events.record.call_args_list].count(
        "RepairResetHangs"
    ) == 1
    cluster.reboot("node")
    cluster.run_until_outcomes("Returned")
    assert 'repair_resets_hanging{policy="p"} 0.0' in cluster.metrics.text()


@pytest.mark.slow
def test_a_node_has_one_pause_at_a_time_and_the_other_fault_is_not_lost():
    when = {"taints": [{"key": "gpu.nvidia.com/xid", "effects": ["NoSchedule"]}], "for": "0s"}
    cluster = failed(3, maxUnavailable=2, when=when)
    cluster.report_xid(cluster.cards[1], DOUBLE_BIT_ECC_ERROR)
    cluster.until(lambda: cluster.stopped)
    cluster.report_xid(cluster.cards[2], DOUBLE_BIT_ECC_ERROR)
    cluster.run_until_outcomes("Returned", "Returned", "Returned")
    assert (cluster.broken, cluster.drains) == (set(), {})


def test_a_full_node_gets_no_pause_until_it_has_spare_slots():
    cluster = failed()
    cluster.pod_slots = 4
    cluster.run(30)
    assert "runs 3 of 4 pods; it needs 2 spare slots" in cluster.repair()["message"]
    assert not cluster.jobs
    cluster.pod_slots = 5
    cluster.until(lambda: cluster.live("gate"))
    cluster.pod_slots = 4  # a rival was quicker than the gate
    cluster.run(10)
    assert not cluster.live("holder")
    cluster.pod_slots = 5
    cluster.run_until_outcomes("Returned")


def test_a_limit_range_that_would_cost_a_neighbour_refuses_the_policy():
    cluster = FleetSimulation(dryRun=True)
    cluster.default_requests = {"cpu": "100m"}
    cluster.change()
    cluster.run(1)
    assert cluster.status["phase"] == "Refused"
    assert "the critical holder pod would request 100m cpu" in cluster.status["message"]


@pytest.mark.parametrize(
    "tolerations", [[], [{"key": "dragoman.internal/maintenance"}]], ids=["none", "no value"]
)
def test_no_pause_begins_if_the_claim_of_a_client_could_not_be_allocated_again(tolerations):
    cluster = FleetSimulation()
    cluster.exporter_tolerations = tolerations
    cluster.change()
    cluster.run(1)
    assert "no pause could begin on node node: the client nvidia/exp" in cluster.status["message"]
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.run(30)
    assert "its claim does not tolerate the taint" in cluster.repair()["message"]
    assert not cluster.stopped
    cluster.exporter_tolerations = [{"operator": "Exists"}]
    cluster.run_until_outcomes("Returned")


@pytest.mark.slow
@pytest.mark.parametrize("how", ["dry run", "by hand", "holder deleted", "slow client"])
def test_an_interrupted_pause_lets_the_clients_back(how):
    cluster = failed(attempts=1)
    cluster.stop_seconds = 400 if how == "slow client" else 5
    cluster.until(lambda: cluster.stopped)
    if how == "dry run":
        cluster.change(dryRun=True)
    elif how == "by hand":
        cluster.change(maxUnavailable=0)
        cluster.drains.clear()
    elif how == "holder deleted":
        cluster.delete_pod(cluster.live("holder")[0]["metadata"]["name"])
        cluster.seconds += 1
        cluster.step()
    else:
        cluster.cordoned.add("node")  # or it would be retried
        cluster.skip(420)
    cluster.run(20)
    assert is_whole(cluster)
    assert not cluster.resets


def test_the_card_stays_out_while_a_client_is_not_ready():
    cluster = failed(waitTimeout="2m")
    cluster.start_seconds = 1000
    cluster.until(lambda: cluster.resets)
    cluster.skip(200)
    assert cluster.outcomes() == ["Failed RestartFailed"]
    assert "the client nvidia/plugin has no ready pod" in cluster.repair()["message"]


def test_the_end_of_an_alert_during_the_pause_is_no_recovery():
    cluster = FleetSimulation(recipe="nvidia-alerts")
    card = cluster.cards[0]
    cluster.alert(card)
    cluster.until(lambda: cluster.stopped)
    cluster.alerts.clear()
    cluster.run(100)
    assert "waits for an evaluation after" in cluster.repair()["message"]
    cluster.alerts = [Alert(BLIND, {"UUID": card.uuid}, "", False, cluster.now())]
    cluster.skip(200)
    assert cluster.repair()["message"] == f"stays out while it has the alert {BLIND}"
    assert "the policy is blind for 1 card on node" in cluster.status["details"][0]
    cluster.alerts.clear()
    cluster.run_until_outcomes("Returned")


def test_an_alert_for_a_card_whose_slices_have_vanished_is_latched_later():
    cluster = FleetSimulation(recipe="nvidia-alerts")
    cluster.alert(cluster.cards[0])
    cluster.until(lambda: not cluster.slices(), lambda _: None)
    cluster.alert(cluster.cards[1])
    cluster.run(2, lambda _: None)
    cluster.alerts.clear()
    cluster.run(20)
    assert cluster.tainted_devices() == {"gpu-0", "gpu-1"}


def test_a_policy_says_that_it_is_blind():
    cluster = FleetSimulation(recipe="nvidia-alerts")
    cluster.alerts = [Alert(BLIND, {}, "no series", True, cluster.now())]
    cluster.run(1)
    assert cluster.status["message"] == f"the policy is blind: alert {BLIND}: no series"
    assert cluster.status["conditions"][0]["status"] == "False"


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
