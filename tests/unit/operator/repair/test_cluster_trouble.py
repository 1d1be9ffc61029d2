"""Only the card's own result condemns it. After trouble of the cluster, a repair goes on."""

from itertools import pairwise

import pytest

from dra_core.model.taints import UNPREPARE_FAILED_KEY, UNREGISTERED_KEY
from dra_core.repair.repair_pods import role_of
from dra_core.wire.metadata import created_at
from dra_testing.repair.card_simulation import CardSimulation
from dra_testing.repair.fleet_simulation import DAY, HOUR, FleetSimulation
from dra_testing.repair.xids import DOUBLE_BIT_ECC_ERROR, GSP_TIMEOUT, NVLINK_NETIR_ERROR

pytestmark = pytest.mark.slow


def failed(cards=2, **spec):
    cluster = FleetSimulation(cards, **{"attempts": 1} | spec)
    cluster.reset_seconds = cluster.test_seconds = 6
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    return cluster


def running(role, **spec):
    cluster = failed(**spec)
    cluster.until(lambda: cluster.resets if role == "repair" else cluster.tested)
    cluster.run(2)
    return cluster


def returns(cluster, resets=1):
    cluster.wait(2 * HOUR)
    assert (cluster.outcomes(), cluster.violations) == (["Returned"], [])
    assert (len(cluster.resets), cluster.drains) == (resets, {})


def created(cluster, role):
    return [item for item in cluster.created if item["kind"] == "Pod" and role_of(item) == role]


@pytest.mark.parametrize("phase", ["Draining", "Restarting"])
def test_a_registry_that_is_away_costs_no_attempt_and_no_second_reset(phase):
    cluster = failed()
    cluster.until(lambda: cluster.outcomes() == [phase])
    cluster.has_registry = False
    cluster.skip(900)
    assert cluster.tainted_devices() == {"gpu-0"}
    assert cluster.repair()["retries"] > 0
    cluster.has_registry = True
    returns(cluster)


def test_a_wrong_image_drains_no_fleet_backs_off_and_alerts_after_a_day():
    cluster = FleetSimulation(1, nodes=tuple("abcd"), maxUnavailable=1, maxFailed=1)
    cluster.has_registry = False
    for card in cluster.cards:
        cluster.schedule(card)
        cluster.report_xid(card, DOUBLE_BIT_ECC_ERROR)
    cluster.wait(4 * HOUR)
    assert (len(cluster.evictions), cluster.stopped) == (2, [])
    tries = [created_at(pod) for pod in created(cluster, "gate") if pod["spec"]["nodeName"] == "a"]
    gaps = [(later - earlier).total_seconds() for earlier, later in pairwise(tries)]
    assert gaps[0] < HOUR / 2 < gaps[-1]
    assert not cluster.metric("repairs_failed", waits_for="person")
    cluster.seconds += DAY
    cluster.run(1)
    assert cluster.metric("repair_trouble_seconds") > DAY


@pytest.mark.parametrize("role", ["repair", "test"])
def test_a_node_that_is_cut_off_is_no_verdict_and_no_ground_for_a_reboot(role):
    cluster = running(role)
    cluster.down.add("node")
    cluster.wait(HOUR)
    assert cluster.metric("repairs_failed", waits_for="retry") == 1
    assert not cluster.metric("repair_resets_hanging")
    cluster.down.clear()
    returns(cluster)
    assert not cluster.conditions


@pytest.mark.parametrize("client", ["exporter", "plugin"])
def test_the_card_is_tested_once_its_clients_are_ready(client):
    cluster = running("repair")
    cluster.crashing.add(("node", client))
    cluster.wait(3 * HOUR)
    assert (cluster.outcomes(), cluster.tested) == (["Failed RestartFailed"], {})
    assert f"its retry waits: pod {client}-" in str(cluster.status["details"])
    cluster.crashing.clear()
    returns(cluster)
    assert len(cluster.stopped) == 3


def test_a_workload_that_does_not_end_asks_for_no_reboot_and_only_delays_the_repair():
    cluster = FleetSimulation()
    cluster.schedule(cluster.cards[0])
    cluster.pod_metadata = {"deletionTimestamp": cluster.now().isoformat()}
    cluster.report_xid(cluster.cards[0], GSP_TIMEOUT)
    cluster.wait(3 * HOUR)
    assert (cluster.outcomes(), cluster.conditions) == (["Failed DrainBlocked"], {})
    cluster.pods_on.clear()
    returns(cluster)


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
    cluster = running("test")
    if status:
        cluster.live("test")[0]["status"] = status
    else:
        cluster.delete_pods_on("node")
    returns(cluster)
    assert len(cluster.tested) == 2


@pytest.mark.parametrize(("pull", "outcome"), [(5, "Failed TestFailed"), (590, "Returned")])
def test_pulling_an_image_is_no_overrun(pull, outcome):
    cluster = running("test")
    status = ended("Error", startTime="2020-01-01T00:00:00Z") | {"reason": "DeadlineExceeded"}
    started = f"2020-01-01T00:{pull // 60:02}:{pull % 60:02}Z"
    status["containerStatuses"][0]["state"]["terminated"]["startedAt"] = started
    cluster.live("test")[0]["status"] = status
    cluster.wait(HOUR)
    assert cluster.outcomes() == [outcome]


def test_a_reset_that_was_deleted_by_force_keeps_the_clients_off_and_gets_no_rival():
    cluster = running("repair")
    del cluster.jobs[cluster.live("repair")[0]["metadata"]["name"]]
    cluster.wait(300)
    assert (len(cluster.resets), cluster.clients_on("node")) == (1, [])
    returns(cluster, resets=2)


def test_after_kubectl_drain_the_retry_waits_until_the_node_is_uncordoned():
    cluster = running("repair")
    cluster.cordoned.add("node")
    cluster.delete_pods_on("node")
    cluster.wait(3 * HOUR)
    assert len(cluster.resets) == 1
    assert "its retry waits: node node is cordoned" in cluster.status["details"][0]
    cluster.cordoned.clear()
    returns(cluster, resets=2)


def test_retries_stop_the_clients_of_a_node_three_times_a_day():
    def evicted(name):
        cluster.jobs[name]["metadata"]["deletionTimestamp"] = "now"

    cluster = failed(maxUnavailable=2)
    cluster.report_xid(cluster.cards[1], DOUBLE_BIT_ECC_ERROR)
    cluster.wait(4 * HOUR, evicted)
    assert [name for name, _ in cluster.stopped].count("plugin") == 2 + 3
    cluster.restart()
    cluster.wait(18 * HOUR)
    assert len(cluster.resets) == 5
    cluster.wait(6 * HOUR)
    assert (cluster.outcomes(), cluster.violations) == (["Returned"] * 2, [])


def test_a_retry_needs_room_under_max_unavailable():
    cluster = running("test", cards=1, nodes=("a", "b"), maxUnavailable=1, maxFailed=1)
    cluster.delete_pods_on("a")
    cluster.schedule(cluster.cards[1])
    cluster.budget_open = False
    cluster.report_xid(cluster.cards[1], DOUBLE_BIT_ECC_ERROR)
    cluster.wait(HOUR)
    assert cluster.outcomes() == ["Failed TestFailed", "Draining"]
    cluster.budget_open = True
    cluster.run_until_outcomes("Returned", "Returned")


def test_a_test_that_passes_while_the_operator_is_away_counts():
    cluster = failed()
    cluster.until(lambda: cluster.live("test"))
    cluster.is_operator_up = False
    cluster.wait(HOUR)
    cluster.is_operator_up = True
    cluster.restart()
    returns(cluster)
    assert len(cluster.tested) == 1


@pytest.mark.parametrize("away", [0, 300, HOUR])
def test_a_node_that_goes_down_twice_under_the_test_condemns_the_card(away):
    cluster = running("test")
    for count in (1, 2):
        cluster.until(lambda count=count: len(cluster.tested) == count)
        cluster.down.add("node")
        cluster.wait(away)
        cluster.boot("node")
    cluster.wait(DAY)
    assert (cluster.outcomes(), len(cluster.tested)) == (["Failed TestFailed"], 2)
    assert "went down twice" in cluster.repair()["message"]


def test_a_card_that_stays_unpublished_beside_a_ready_driver_waits_for_the_vendor():
    cluster = running("repair")
    cluster.cards[0].published = False
    cluster.wait(DAY)
    assert cluster.metric("repairs_failed", reason="NotRecovered", waits_for="vendor") == 1
    cluster.change(maxFailed=0)
    cluster.run(2)
    assert (
        cluster.metric("repairs_failed", waits_for="person")
        == cluster.metric("repairs_failed")
        == 1
    )


def test_a_prometheus_that_is_away_is_no_verdict_and_the_test_is_repeated():
    cluster = FleetSimulation(recipe="nvidia-alerts")
    cluster.alert(cluster.cards[0])
    cluster.run(3)
    cluster.alerts.clear()
    cluster.problem = "no answer"
    cluster.wait(HOUR)
    cluster.problem = ""
    returns(cluster)
    assert len(cluster.tested) > 1


def test_a_restored_backup_knows_that_a_failed_repair_is_to_be_retried():
    cluster = running("test")
    cluster.delete_pods_on("node")
    cluster.run_until_outcomes("Failed TestFailed")
    cluster.restore()
    returns(cluster, resets=2)


def test_the_brake_names_the_budget_that_holds_it_and_the_ways_out():
    cluster = FleetSimulation()
    cluster.schedule(cluster.cards[0])
    cluster.budget_open = False
    for card in cluster.cards:
        cluster.report_xid(card, DOUBLE_BIT_ECC_ERROR)
    cluster.run(15)
    assert cluster.status["phase"] == "Braking"
    for text in (": budget", "unhealthyPodEvictionPolicy", "drain.deadline"):
        assert text in cluster.status["message"]


def test_two_cards_whose_faults_were_overwritten_are_both_free_after_their_repairs():
    cluster = FleetSimulation(maxUnavailable=2)
    for card in cluster.cards:
        cluster.report_xid(card, GSP_TIMEOUT, NVLINK_NETIR_ERROR)
    cluster.run_until_outcomes("Returned", "Returned")
    assert not cluster.drains


def test_the_pods_tolerate_any_taint_of_their_node_and_a_request_gets_its_label():
    cluster = FleetSimulation()
    name = cluster.request(cluster.cards[0])
    cluster.run_until_outcomes("Returned")
    for role in ("repair", "test"):
        assert {"operator": "Exists"} in created(cluster, role)[0]["spec"]["tolerations"]
    assert cluster.records[name]["metadata"]["labels"]["dragoman.internal/node"] == "node"


def test_an_unregistered_driver_is_no_fault_and_invites_no_policy():
    cluster = FleetSimulation(
        when={"taints": [{"keyPrefix": "dra", "effects": ["NoSchedule"]}], "for": "0s"}
    )
    cluster.fail(cluster.cards[0], key=UNREGISTERED_KEY, value="")
    cluster.run(10)
    assert not cluster.drains
    assert UNREGISTERED_KEY not in str(cluster.status)


def test_overrun_of_test_that_cannot_be_killed_is_the_cards_result():
    cluster = FleetSimulation(attempts=1)
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.until(lambda: cluster.tested)
    run = cluster._run_pod
    cluster._run_pod = lambda name, *rest: None if name in cluster.tested else run(name, *rest)
    cluster.wait(DAY)
    assert cluster.metric("repairs_failed", waits_for="person") == 1


def test_an_evicted_reset_that_ends_with_0_uses_up_no_attempt():
    cluster = FleetSimulation(attempts=1)
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.until(lambda: cluster.resets)
    pod = cluster.live("repair")[0]
    cluster._end(pod["metadata"]["name"], "Succeeded")
    pod["status"]["conditions"] = [{"type": "DisruptionTarget", "status": "True"}]
    cluster.wait(HOUR)
    assert cluster.outcomes() == ["Returned"]


def test_missing_driver_pod_for_two_days_alerts():
    cluster = FleetSimulation()
    del cluster.clients["node", "plugin"], cluster._changed["node", "plugin"]
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.wait(2 * DAY)
    assert cluster.metric("repair_trouble_seconds") > DAY


def test_boots_under_a_test_that_never_started_condemn_no_card():
    cluster = FleetSimulation()
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.until(lambda: cluster.live("test"))
    start = cluster._start
    cluster._start = lambda *_: None
    for _ in range(2):
        cluster.until(lambda: cluster.live("test"))
        state = {"waiting": {"reason": "ContainerCreating"}}
        cluster.live("test")[0]["status"]["containerStatuses"] = [{"state": state}]
        cluster.wait(300)
        cluster.boot("node")
        cluster.jobs.clear()
        cluster.run(5)
    cluster._start = start
    cluster.wait(HOUR)
    assert cluster.outcomes() == ["Returned"]


def test_late_result_of_a_reset_whose_pod_is_then_deleted_counts():
    cluster = FleetSimulation()
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.until(lambda: cluster.resets)
    cluster.down.add("node")
    cluster.until(lambda: cluster.skip(100) or cluster.repair()["phase"] == "Failed")
    cluster.crashing.add(("node", "exporter"))
    cluster.down.clear()
    cluster.wait(200)
    cluster.jobs.clear()
    cluster.crashing.clear()
    cluster.wait(HOUR)
    assert len(cluster.resets) == 1


@pytest.mark.parametrize("is_withheld", [True, False])
def test_a_missing_card_is_not_blamed_while_its_driver_withholds_devices(is_withheld):
    cluster = CardSimulation("plain", "plain", waitTimeout="30s", attempts=1)
    card, other = cluster.cards
    cluster.schedule(other)
    cluster.fail(card)
    cluster.run(25)
    assert cluster.repair()["phase"] == "Recovering"
    card.taint, card.published = None, False
    if is_withheld:
        other.taint = {"key": UNREGISTERED_KEY, "effect": "NoSchedule"}
    cluster.run(100)
    card.published, other.taint = True, None
    cluster.seconds += HOUR
    cluster.run(40)
    assert cluster.repair()["phase"] == ("Returned" if is_withheld else "Failed")


@pytest.mark.parametrize(
    ("pattern", "is_repaired"),
    [
        pytest.param({"keyPrefix": "dra"}, False, id="a prefix"),
        pytest.param({"key": UNPREPARE_FAILED_KEY}, True, id="its key"),
    ],
)
def test_a_failed_unprepare_starts_only_a_repair_that_names_its_taint(pattern, is_repaired):
    taints = [{**pattern, "effects": ["NoSchedule"]}]
    cluster = FleetSimulation(when={"taints": taints, "for": "0s"})
    cluster.fail(cluster.cards[0], key=UNPREPARE_FAILED_KEY, value="")
    cluster.run(10)
    assert bool(cluster.drains) is is_repaired


@pytest.mark.parametrize(
    "key",
    [
        "gpu.example.com/replaced",
        "host.dragoman.internal/number-reused",
        "gpu.amd.com/memory-partition-conflict",
    ],
)
@pytest.mark.parametrize(("field", "is_repaired"), [("keyPrefix", False), ("key", True)])
def test_sound_hardware_is_repaired_only_if_the_policy_names_its_taint(key, field, is_repaired):
    pattern = key if field == "key" else key.partition("/")[0]
    taints = [{field: pattern, "effects": ["NoSchedule"]}]
    cluster = FleetSimulation(when={"taints": taints, "for": "0s"})
    cluster.fail(cluster.cards[0], key=key, value="")
    cluster.run(10)
    assert bool(cluster.drains) is is_repaired


@pytest.mark.parametrize("name", ["unhealthy", "removed"])
def test_a_prefix_matches_the_faults_of_a_driver(name):
    taints = [{"keyPrefix": "gpu.example.com/", "effects": ["NoSchedule"]}]
    cluster = FleetSimulation(when={"taints": taints, "for": "0s"})
    cluster.fail(cluster.cards[0], key=f"gpu.example.com/{name}", value="")
    cluster.run(10)
    assert cluster.drains
