"""A reboot belongs to a node: it counts once, and condemns no sound card."""

import pytest

from dra_core.repair import repair_steps
from dra_core.repair.repair_policy import Policy
from dra_core.repair.repair_states import Remedy
from dra_testing.repair.alert_simulation import AlertSimulation
from dra_testing.repair.fleet_simulation import DAY, HOUR, FleetSimulation
from dra_testing.repair.xids import DOUBLE_BIT_ECC_ERROR, FALLEN_OFF_THE_BUS, GSP_ERROR, GSP_TIMEOUT


def lose(cluster, card):
    cluster.report_xid(card, FALLEN_OFF_THE_BUS)
    cluster.wait(60)


def boot(cluster, seconds=300):
    cluster.boot("node")
    cluster.wait(seconds)


@pytest.mark.parametrize(
    ("times", "gap", "reason"), [(2, 300, "Relapse"), (3, DAY, "RepeatedFaults")]
)
@pytest.mark.slow(keep=1)
def test_only_the_lost_card_has_a_history(times, gap, reason):
    cluster = AlertSimulation()
    lost = cluster.cards[1]
    for _ in range(times):
        lose(cluster, lost)
        assert cluster.nodes_needing_reboot() == ["node"]
        boot(cluster, gap)
    assert cluster.awaited() == {lost: "vendor"}
    assert cluster.tainted_devices() == {"gpu-1"}
    assert f"Failed {reason}" in cluster.outcomes()
    assert {record.uuid for record in cluster.history() if record.is_fault} == {lost.uuid}
    assert (cluster.resets, cluster.violations) == ([], [])

    lose(cluster, lost)
    assert not cluster.nodes_needing_reboot(), "a card that is lost after each boot starts no loop"
    assert list(cluster.awaited().values()) == ["person", "vendor", "person"]


@pytest.mark.slow
def test_a_node_that_loses_one_card_after_the_other_calls_a_person():
    cluster = AlertSimulation()
    for card in cluster.cards[:2]:
        lose(cluster, card)
        boot(cluster, 2 * HOUR)
    lose(cluster, cluster.cards[2])
    assert len(cluster.reboot_requests) == 2
    assert set(cluster.awaited().values()) == {"person"}
    assert "the node has needed 3 reboots in 30 days" in cluster.status["message"]
    boot(cluster)
    assert not cluster.tainted_devices()


@pytest.mark.slow
def test_a_card_that_is_lost_again_in_its_test_takes_no_neighbour_to_the_vendor():
    cluster = AlertSimulation(maxFailed=8)
    lose(cluster, cluster.cards[0])
    cluster.boot("node")
    cluster.until(lambda: cluster.tested)
    cluster.report_xid(cluster.cards[0], FALLEN_OFF_THE_BUS)
    cluster.wait(2 * HOUR)
    assert list(cluster.awaited().values()) == ["vendor", "person", "person"]
    assert len(cluster.reboot_requests) == 1


@pytest.mark.parametrize("max_nodes", [None, 1])
@pytest.mark.slow
def test_a_node_that_waits_for_its_reboot_stops_no_other_repair(max_nodes):
    cluster = AlertSimulation(nodes=("a", "b"), max_rebooting_nodes=max_nodes)
    lose(cluster, cluster.cards[0])
    assert list(cluster.awaited().values()) == ["reboot" if max_nodes else "person"] * 3
    cluster.report_xid(cluster.cards[3], DOUBLE_BIT_ECC_ERROR)
    cluster.wait(600)
    assert (cluster.resets, cluster.outcomes()[-1]) == ([cluster.cards[3]], "Returned")


@pytest.mark.slow
def test_many_such_nodes_stop_further_drains():
    cluster = AlertSimulation(nodes=("a", "b", "c"), maxUnavailable=1, maxFailed=1)
    spared = cluster.schedule(cluster.cards[7])
    for card in cluster.cards[::3]:
        lose(cluster, card)
    assert (cluster.status["phase"], cluster.status["failed"]) == ("Braking", 6)
    assert spared in cluster.pods_on


@pytest.mark.parametrize("gap", [0, 600], ids=["at once", "one after the other"])
@pytest.mark.slow(keep=1)
def test_shares_count_cards_and_only_one_node_exceeds_them(gap):
    """Of 20 cards, the shares allow 2 and 4."""
    cluster = AlertSimulation(4, nodes=tuple("abcde"), maxUnavailable="10%", maxFailed="20%")
    for card in cluster.cards[::4]:
        cluster.report_xid(card, FALLEN_OFF_THE_BUS)
        cluster.wait(gap)
    cluster.wait(120)
    assert sorted(item["node"] for item in cluster.status["repairs"]) == list("aaaabbbbc")
    assert "allows 2 cards out of service, and counts 2; 9 are out" in cluster.status["message"]
    assert "maxFailed sets aside 4 of 9 Failed cards" in cluster.status["message"]


@pytest.mark.slow
def test_nodes_whose_flags_come_late_do_not_all_exceed_a_share():
    cluster = AlertSimulation(4, nodes=tuple("abcde"), maxUnavailable="15%", maxFailed=0)
    for card in cluster.cards[:12:4]:
        cluster.report_xid(card, FALLEN_OFF_THE_BUS)
    cluster.flagged.clear()
    cluster.wait(60)
    cluster.flagged |= set("abc")
    cluster.wait(60)
    assert sorted(item["node"] for item in cluster.status["repairs"]) == list("aaaabc")


@pytest.mark.parametrize("limit", [1, "10%"])
@pytest.mark.slow(keep=1)
def test_a_dry_run_names_all_cards_that_would_be_drained_at_once(limit):
    cluster = AlertSimulation(nodes=("a", "b"), dryRun=True, maxUnavailable=limit)
    lose(cluster, cluster.cards[0])
    lose(cluster, cluster.cards[3])
    named = {text.partition(":")[0] for text in cluster.status["details"] if "would be" in text}
    assert len(named) == 3
    cluster.change(dryRun=False)
    cluster.until(lambda: cluster.status["repairs"])
    assert {"{driver}/{pool}/{device}".format(**r) for r in cluster.status["repairs"]} == named


@pytest.mark.parametrize("brake", [{"dryRun": True}, {"maxUnavailable": 0}])
@pytest.mark.slow(keep=1)
def test_a_card_that_only_shared_the_flag_of_an_earlier_boot_keeps_its_pod(brake):
    cluster = AlertSimulation(4, **brake)
    lost, faulty, *sound = cluster.cards
    cluster.report_xid(faulty, DOUBLE_BIT_ECC_ERROR)
    cluster.wait(30)
    lose(cluster, lost)
    boot(cluster, HOUR)
    pods = [cluster.schedule(card) for card in sound]
    cluster.change(dryRun=False, maxUnavailable=1)
    cluster.wait(HOUR)
    assert {record.uuid for record in cluster.history()} == {lost.uuid, faulty.uuid}
    assert all(pod in cluster.pods_on for pod in pods)
    assert (cluster.tainted_devices(), cluster.status["latched"], cluster.reboot_requests) == (
        set(),
        [],
        [],
    )


@pytest.mark.parametrize("is_open", [False, True])
@pytest.mark.slow
def test_with_no_room_at_all_only_an_open_request_for_a_reboot_stands(is_open):
    cluster = AlertSimulation()
    cluster.schedule(cluster.cards[0])
    cluster.budget_open = is_open
    cluster.report_xid(cluster.cards[0], FALLEN_OFF_THE_BUS)
    cluster.wait(60)
    cluster.change(maxUnavailable=0)
    cluster.budget_open = True
    cluster.wait(600)
    assert cluster.nodes_needing_reboot() == ["node"] * is_open
    assert set(cluster.awaited().values()) == {"reboot" if is_open else "person"}
    cluster.change(maxUnavailable=1)
    cluster.until(cluster.nodes_needing_reboot)


def test_a_card_that_had_failed_its_test_gets_one_after_a_boot():
    cluster = AlertSimulation(1)
    (card,) = cluster.cards

    def job(name):
        return "Failed" if cluster.tested.get(name) is card else cluster.works(name)

    def tests():
        return list(cluster.tested.values()).count(card)

    cluster.report_xid(card, DOUBLE_BIT_ECC_ERROR)
    cluster.wait(HOUR, job)
    assert cluster.outcomes() == ["Failed TestFailed"]
    # Also if a lost neighbour has given it another reason meanwhile.
    policy = Policy.read(cluster.policy)
    flagged = repair_steps.escalate(policy.repairs[0], Remedy.REBOOT, "the flag", cluster.now())
    booted = repair_steps.after_boot(flagged, policy.spec, "another boot", cluster.now())
    assert booted.attempt.retests == repair_steps.RETESTS_AFTER_BOOT
    before = tests()
    cluster.boot("node")
    cluster.wait(HOUR, job)
    assert (tests() - before, cluster.awaited()) == (1, {card: "person"})


@pytest.mark.parametrize(("nodes", "phase"), [("a", "Watching"), ("abc", "Held")])
def test_one_node_is_no_mass_fault_and_most_nodes_are(nodes, phase):
    cluster = AlertSimulation(nodes=tuple(nodes), massFaultShare="50%")
    for card in cluster.cards[::3]:
        cluster.report_xid(card, FALLEN_OFF_THE_BUS)
    cluster.wait(60)
    assert cluster.status["phase"] == phase
    assert cluster.nodes_needing_reboot() == ([] if phase == "Held" else ["a"])


@pytest.mark.parametrize("spec", [{"maxUnavailable": 0}, {"dryRun": True}])
@pytest.mark.slow
def test_a_policy_that_may_evict_nobody_asks_for_no_reboot(spec):
    cluster = AlertSimulation(**spec)
    for card in cluster.cards:
        cluster.schedule(card)
    lose(cluster, cluster.cards[0])
    assert (cluster.evictions, cluster.conditions) == ([], {})


@pytest.mark.slow
def test_no_reboot_is_asked_for_while_a_budget_blocks_a_drain_on_the_node():
    cluster = AlertSimulation()
    cluster.schedule(cluster.cards[0])
    cluster.budget_open = False
    lose(cluster, cluster.cards[0])
    assert "not asked to reboot before gpu-0 is drained" in str(cluster.status["details"])
    assert set(cluster.awaited().values()) == {"reboot"}
    cluster.wait(HOUR)
    assert set(cluster.awaited().values()) == {"person"}
    assert not cluster.conditions
    cluster.budget_open = True
    cluster.until(cluster.nodes_needing_reboot)
    assert cluster.cards[0].uuid in cluster.conditions["node"]["message"]


@pytest.mark.slow
def test_a_repair_that_waits_beside_a_condemned_lost_card_asks_for_one_reboot():
    cluster = FleetSimulation(maxFailed=2)
    dead, faulty = cluster.cards
    cluster.dead.add(dead)
    cluster.report_xid(dead, DOUBLE_BIT_ECC_ERROR)
    cluster.wait(120)
    lose(cluster, dead)
    assert not cluster.nodes_needing_reboot()
    cluster.report_xid(faulty, DOUBLE_BIT_ECC_ERROR)
    cluster.until(cluster.nodes_needing_reboot)
    cluster.boot("node")
    cluster.broken.add(faulty)
    cluster.until(lambda: cluster.live("test"))
    cluster.report_xid(dead, FALLEN_OFF_THE_BUS)
    cluster.wait(HOUR)
    assert len(cluster.reboot_requests) == 1
    assert cluster.metric("repairs_failed", waits_for="person") == 1


@pytest.mark.parametrize(
    ("client", "pause"), [("exporter", True), ("plugin", True), ("plugin", False)]
)
@pytest.mark.slow
def test_a_client_that_cannot_be_killed_asks_for_a_reboot(client, pause):
    cluster = FleetSimulation(pauseClients=pause)
    cluster.unkillable.add(("node", client))
    cluster.report_xid(cluster.cards[0], GSP_TIMEOUT)
    cluster.wait(HOUR, job=lambda _: "Succeeded")
    assert (cluster.outcomes(), cluster.nodes_needing_reboot()) == (
        ["Failed NeedsReboot"],
        ["node"],
    )
    boot(cluster)
    assert cluster.outcomes() == ["Returned"]


@pytest.mark.slow
def test_a_client_that_only_a_finalizer_keeps_asks_for_none():
    cluster = FleetSimulation()
    cluster.stop_seconds = DAY
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.wait(HOUR)
    assert not cluster.conditions


@pytest.mark.parametrize("limit", [0, 1], ids=["only latched", "in repair"])
@pytest.mark.slow
def test_a_card_that_is_missing_after_the_boot_goes_to_the_vendor(limit):
    cluster = AlertSimulation(maxUnavailable=limit)
    lost = cluster.cards[2]
    lose(cluster, lost)
    lost.published = False
    boot(cluster)
    cluster.change(maxUnavailable=1)
    cluster.wait(2 * HOUR)
    assert (cluster.awaited(), cluster.tainted_devices(), cluster.resets) == (
        {lost: "vendor"},
        set(),
        [],
    )


@pytest.mark.slow
def test_a_test_that_fails_just_after_the_boot_is_repeated():
    cluster = AlertSimulation()
    cluster.cuda_seconds = 150
    lose(cluster, cluster.cards[0])
    boot(cluster, HOUR)
    assert (cluster.outcomes(), cluster.violations) == (["Returned"] * 3, [])
    assert cluster.metric("repairs_finished_total", result="failed") == 0


@pytest.mark.slow
def test_a_test_that_keeps_failing_after_the_boot_calls_a_person():
    cluster = AlertSimulation(1)
    cluster.cuda_seconds = DAY
    lose(cluster, cluster.cards[0])
    boot(cluster, 3 * HOUR)
    assert (len(cluster.tested), cluster.tainted_devices()) == (5, {"gpu-0"})
    assert list(cluster.awaited().values()) == ["person"]


@pytest.mark.slow
def test_a_failed_test_alone_calls_a_person():
    cluster = AlertSimulation()
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.wait(HOUR, job=lambda name: "Failed" if name in cluster.tested else cluster.works(name))
    assert cluster.outcomes() == ["Failed TestFailed"]
    assert list(cluster.awaited().values()) == ["person"]


@pytest.mark.slow
def test_an_xid_that_is_read_again_after_the_pause_is_the_same_fault():
    cluster = AlertSimulation()
    cluster.report_xid(cluster.cards[0], GSP_ERROR)
    cluster.wait(HOUR)
    assert (cluster.outcomes(), len(cluster.resets)) == (["Returned"], 1)


@pytest.mark.slow
def test_a_card_without_metrics_only_keeps_the_driver_from_being_stopped():
    cluster = AlertSimulation()
    silent, faulty, _ = cluster.cards
    cluster.schedule(silent)
    cluster.lost.add(silent)
    cluster.report_xid(faulty, DOUBLE_BIT_ECC_ERROR)
    cluster.wait(HOUR)
    assert (cluster.stopped, cluster.evictions, cluster.conditions) == ([], [], {})
    assert cluster.awaited() == {faulty: "person"}
    cluster.lost.clear()
    cluster.wait(HOUR)
    assert cluster.outcomes() == ["Returned"]
