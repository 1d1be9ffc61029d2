"""Only the card's own result condemns it. After trouble of the cluster, a repair goes on."""

from itertools import pairwise

import pytest

from dra_core.model.taints import UNREGISTERED_KEY
from dra_core.repair.repair_pods import role_of
from dra_core.wire.metadata import created_at
from dra_testing.repair.card_simulation import CardWorld
from dra_testing.repair.fleet_simulation import DAY, HOUR, FleetWorld

pytestmark = pytest.mark.variation


def failed(cards=2, **spec):
    world = FleetWorld(cards, **{"attempts": 1} | spec)
    world.reset_seconds = world.test_seconds = 6
    world.xid(world.cards[0], 48)
    return world


def running(role, **spec):
    world = failed(**spec)
    world.until(lambda: world.resets if role == "repair" else world.tested)
    world.run(2)
    return world


def returns(world, resets=1):
    world.wait(2 * HOUR)
    assert (world.outcomes(), world.violations) == (["Returned"], [])
    assert (len(world.resets), world.drains) == (resets, {})


def created(world, role):
    return [item for item in world.created if item["kind"] == "Pod" and role_of(item) == role]


@pytest.mark.parametrize("phase", ["Draining", "Restarting"])
def test_a_registry_that_is_away_costs_no_attempt_and_no_second_reset(phase):
    world = failed()
    world.until(lambda: world.outcomes() == [phase])
    world.has_registry = False
    world.skip(900)
    assert world.held() == {"gpu-0"}
    assert world.repair()["retries"] > 0
    world.has_registry = True
    returns(world)


def test_a_wrong_image_drains_no_fleet_backs_off_and_alerts_after_a_day():
    world = FleetWorld(1, nodes=tuple("abcd"), maxUnavailable=1, maxFailed=1)
    world.has_registry = False
    for card in world.cards:
        world.schedule(card)
        world.xid(card, 48)
    world.wait(4 * HOUR)
    assert (len(world.evictions), world.stopped) == (2, [])
    tries = [created_at(pod) for pod in created(world, "gate") if pod["spec"]["nodeName"] == "a"]
    gaps = [(later - earlier).total_seconds() for earlier, later in pairwise(tries)]
    assert gaps[0] < HOUR / 2 < gaps[-1]
    assert not world.metric("repairs_failed", waits_for="person")
    world.seconds += DAY
    world.run(1)
    assert world.metric("repair_trouble_seconds") > DAY


@pytest.mark.parametrize("role", ["repair", "test"])
def test_a_node_that_is_cut_off_is_no_verdict_and_no_ground_for_a_reboot(role):
    world = running(role)
    world.down.add("node")
    world.wait(HOUR)
    assert world.metric("repairs_failed", waits_for="retry") == 1
    assert not world.metric("repair_resets_hanging")
    world.down.clear()
    returns(world)
    assert not world.conditions


@pytest.mark.parametrize("client", ["exporter", "plugin"])
def test_the_card_is_tested_once_its_clients_are_ready(client):
    world = running("repair")
    world.crashing.add(("node", client))
    world.wait(3 * HOUR)
    assert (world.outcomes(), world.tested) == (["Failed RestartFailed"], {})
    assert f"its retry waits: pod {client}-" in str(world.status["details"])
    world.crashing.clear()
    returns(world)
    assert len(world.stopped) == 3


def test_a_workload_that_does_not_end_asks_for_no_reboot_and_only_delays_the_repair():
    world = FleetWorld()
    world.schedule(world.cards[0])
    world.pod_metadata = {"deletionTimestamp": world.now().isoformat()}
    world.xid(world.cards[0], 119)
    world.wait(3 * HOUR)
    assert (world.outcomes(), world.conditions) == (["Failed DrainBlocked"], {})
    world.pods_on.clear()
    returns(world)


def ended(reason, **status):
    state = {"terminated": {"exitCode": 137, "reason": reason}}
    return {
        "phase": "Failed",
        "containerStatuses": [{"name": "nvidia-test", "state": state}],
    } | status


DISRUPTED = [{"type": "DisruptionTarget", "status": "True"}]


@pytest.mark.parametrize(
    "status",
    [
        None,
        ended("Error") | {"reason": "Evicted"},
        ended("Error", conditions=DISRUPTED),
        ended("StartError"),
        ended("ContainerStatusUnknown"),
        {"phase": "Succeeded", "conditions": DISRUPTED},
    ],
)
def test_a_test_that_was_stopped_is_repeated(status):
    world = running("test")
    if status:
        world.live("test")[0]["status"] = status
    else:
        world.delete_pods_on("node")
    returns(world)
    assert len(world.tested) == 2


@pytest.mark.parametrize(("pull", "outcome"), [(5, "Failed TestFailed"), (590, "Returned")])
def test_pulling_an_image_is_no_overrun(pull, outcome):
    world = running("test")
    status = ended("Error", startTime="2020-01-01T00:00:00Z") | {"reason": "DeadlineExceeded"}
    started = f"2020-01-01T00:{pull // 60:02}:{pull % 60:02}Z"
    status["containerStatuses"][0]["state"]["terminated"]["startedAt"] = started
    world.live("test")[0]["status"] = status
    world.wait(HOUR)
    assert world.outcomes() == [outcome]


def test_a_reset_that_was_deleted_by_force_keeps_the_clients_off_and_gets_no_rival():
    world = running("repair")
    del world.jobs[world.live("repair")[0]["metadata"]["name"]]
    world.wait(300)
    assert (len(world.resets), world.clients_on("node")) == (1, [])
    returns(world, resets=2)


def test_after_kubectl_drain_the_retry_waits_until_the_node_is_uncordoned():
    world = running("repair")
    world.cordoned.add("node")
    world.delete_pods_on("node")
    world.wait(3 * HOUR)
    assert len(world.resets) == 1
    assert "its retry waits: node node is cordoned" in world.status["details"][0]
    world.cordoned.clear()
    returns(world, resets=2)


def test_retries_stop_the_clients_of_a_node_three_times_a_day():
    def evicted(name):
        world.jobs[name]["metadata"]["deletionTimestamp"] = "now"

    world = failed(maxUnavailable=2)
    world.xid(world.cards[1], 48)
    world.wait(4 * HOUR, evicted)
    assert [name for name, _ in world.stopped].count("plugin") == 2 + 3
    world.restart()
    world.wait(18 * HOUR)
    assert len(world.resets) == 5
    world.wait(6 * HOUR)
    assert (world.outcomes(), world.violations) == (["Returned"] * 2, [])


def test_a_retry_needs_room_under_max_unavailable():
    world = running("test", cards=1, nodes=("a", "b"), maxUnavailable=1, maxFailed=1)
    world.delete_pods_on("a")
    world.schedule(world.cards[1])
    world.budget_open = False
    world.xid(world.cards[1], 48)
    world.wait(HOUR)
    assert world.outcomes() == ["Failed TestFailed", "Draining"]
    world.budget_open = True
    world.settle("Returned", "Returned")


def test_a_test_that_passes_while_the_operator_is_away_counts():
    world = failed()
    world.until(lambda: world.live("test"))
    world.is_operator_up = False
    world.wait(HOUR)
    world.is_operator_up = True
    world.restart()
    returns(world)
    assert len(world.tested) == 1


@pytest.mark.parametrize("away", [0, 300, HOUR])
def test_a_node_that_goes_down_twice_under_the_test_condemns_the_card(away):
    world = running("test")
    for count in (1, 2):
        world.until(lambda count=count: len(world.tested) == count)
        world.down.add("node")
        world.wait(away)
        world.boot("node")
    world.wait(DAY)
    assert (world.outcomes(), len(world.tested)) == (["Failed TestFailed"], 2)
    assert "went down twice" in world.repair()["message"]


def test_a_card_that_stays_unpublished_beside_a_ready_driver_waits_for_the_vendor():
    world = running("repair")
    world.cards[0].published = False
    world.wait(DAY)
    assert world.metric("repairs_failed", reason="NotRecovered", waits_for="vendor") == 1
    world.change(maxFailed=0)
    world.run(2)
    assert world.metric("repairs_failed", waits_for="person") == world.metric("repairs_failed") == 1


def test_a_prometheus_that_is_away_is_no_verdict_and_the_test_is_repeated():
    world = FleetWorld(recipe="nvidia-alerts")
    world.alert(world.cards[0])
    world.run(3)
    world.alerts.clear()
    world.problem = "no answer"
    world.wait(HOUR)
    world.problem = ""
    returns(world)
    assert len(world.tested) > 1


def test_a_restored_backup_knows_that_a_failed_repair_is_to_be_retried():
    world = running("test")
    world.delete_pods_on("node")
    world.settle("Failed TestFailed")
    world.restore()
    returns(world, resets=2)


def test_the_brake_names_the_budget_that_holds_it_and_the_ways_out():
    world = FleetWorld()
    world.schedule(world.cards[0])
    world.budget_open = False
    for card in world.cards:
        world.xid(card, 48)
    world.run(15)
    assert world.status["phase"] == "Braking"
    for text in (": budget", "unhealthyPodEvictionPolicy", "drain.deadline"):
        assert text in world.status["message"]


def test_two_cards_whose_faults_were_overwritten_are_both_free_after_their_repairs():
    world = FleetWorld(maxUnavailable=2)
    for card in world.cards:
        world.xid(card, 119, 149)
    world.settle("Returned", "Returned")
    assert not world.drains


def test_the_pods_tolerate_any_taint_of_their_node_and_a_request_gets_its_label():
    world = FleetWorld()
    name = world.request(world.cards[0])
    world.settle("Returned")
    for role in ("repair", "test"):
        assert {"operator": "Exists"} in created(world, role)[0]["spec"]["tolerations"]
    assert world.records[name]["metadata"]["labels"]["dragoman.internal/node"] == "node"


def test_an_unregistered_driver_is_no_fault_and_invites_no_policy():
    world = FleetWorld(
        when={"taints": [{"keyPrefix": "dra", "effects": ["NoSchedule"]}], "for": "0s"}
    )
    world.fail(world.cards[0], key=UNREGISTERED_KEY, value="")
    world.run(10)
    assert not world.drains
    assert UNREGISTERED_KEY not in str(world.status)


def test_overrun_of_test_that_cannot_be_killed_is_the_cards_result():
    world = FleetWorld(attempts=1)
    world.xid(world.cards[0], 48)
    world.until(lambda: world.tested)
    run = world._run_pod
    world._run_pod = lambda name, *rest: None if name in world.tested else run(name, *rest)
    world.wait(DAY)
    assert world.metric("repairs_failed", waits_for="person") == 1


def test_an_evicted_reset_that_ends_with_0_uses_up_no_attempt():
    world = FleetWorld(attempts=1)
    world.xid(world.cards[0], 48)
    world.until(lambda: world.resets)
    pod = world.live("repair")[0]
    world._end(pod["metadata"]["name"], "Succeeded")
    pod["status"]["conditions"] = [{"type": "DisruptionTarget", "status": "True"}]
    world.wait(HOUR)
    assert world.outcomes() == ["Returned"]


def test_missing_driver_pod_for_two_days_alerts():
    world = FleetWorld()
    del world.clients["node", "plugin"], world._changed["node", "plugin"]
    world.xid(world.cards[0], 48)
    world.wait(2 * DAY)
    assert world.metric("repair_trouble_seconds") > DAY


def test_boots_under_a_test_that_never_started_condemn_no_card():
    world = FleetWorld()
    world.xid(world.cards[0], 48)
    world.until(lambda: world.live("test"))
    start = world._start
    world._start = lambda *_: None
    for _ in range(2):
        world.until(lambda: world.live("test"))
        state = {"waiting": {"reason": "ContainerCreating"}}
        world.live("test")[0]["status"]["containerStatuses"] = [{"state": state}]
        world.wait(300)
        world.boot("node")
        world.jobs.clear()
        world.run(5)
    world._start = start
    world.wait(HOUR)
    assert world.outcomes() == ["Returned"]


def test_late_result_of_a_reset_whose_pod_is_then_deleted_counts():
    world = FleetWorld()
    world.xid(world.cards[0], 48)
    world.until(lambda: world.resets)
    world.down.add("node")
    world.until(lambda: world.skip(100) or world.repair()["phase"] == "Failed")
    world.crashing.add(("node", "exporter"))
    world.down.clear()
    world.wait(200)
    world.jobs.clear()
    world.crashing.clear()
    world.wait(HOUR)
    assert len(world.resets) == 1


@pytest.mark.parametrize("is_withheld", [True, False])
def test_a_missing_card_is_not_blamed_while_its_driver_withholds_devices(is_withheld):
    world = CardWorld("plain", "plain", waitTimeout="30s", attempts=1)
    card, other = world.cards
    world.schedule(other)
    world.fail(card)
    world.run(25)
    assert world.repair()["phase"] == "Recovering"
    card.taint, card.published = None, False
    if is_withheld:
        other.taint = {"key": UNREGISTERED_KEY, "effect": "NoSchedule"}
    world.run(100)
    card.published, other.taint = True, None
    world.seconds += HOUR
    world.run(40)
    assert world.repair()["phase"] == ("Returned" if is_withheld else "Failed")
