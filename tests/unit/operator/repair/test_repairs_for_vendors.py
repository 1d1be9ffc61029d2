"""Policies for vendors' drivers: kinds of taints, latches, restarts of the driver, and alerts."""

import os
import random

import pytest

from dra_core.errors import InvalidField
from dra_core.model.taints import DeviceTaint
from dra_core.repair import latches
from dra_core.repair.repair_policy import Spec
from dra_operator.repair import latching
from dra_testing.plugins.soak import FACTOR
from dra_testing.repair.card_simulation import LAYOUTS, XID
from dra_testing.repair.nvidia_simulation import ALERT, NO_FAULT_OF_THE_CARD, NvidiaWorld

pytestmark = pytest.mark.variation

FATAL = {"taints": [{"key": XID, "effects": ["NoSchedule"]}], "for": "0s"}


def world_of(count, **spec):
    world = NvidiaWorld(*["plain"] * count, **spec)
    world.run(1)
    return world


def until(world, condition, job=None):
    for _ in range(200):
        world.run(1, job)
        if condition():
            return
    pytest.fail(f"not reached: {world.status}")


def details(world):
    return "\n".join(world.status["details"])


def is_clean(world):
    assert (world.violations, world.drains, world.status.get("latched", [])) == ([], {}, [])
    return True


# -- taints


@pytest.mark.parametrize(
    ("item", "taint", "counts"),
    [
        ({"key": XID}, (XID, "None", "43"), True),
        ({"key": XID, "effects": ["NoSchedule"]}, (XID, "None", "43"), False),
        ({"key": XID, "effects": ["None"]}, (XID, "SomeLaterEffect", "43"), True),
        (
            {"key": XID, "effects": ["NoSchedule"], "values": ["48"]},
            (XID, "NoSchedule", "79"),
            False,
        ),
        ({"key": "HealthIssues-"}, ("HealthIssues-memory", "NoExecute"), False),
        ({"keyPrefix": "HealthIssues-"}, ("HealthIssues-memory_power", "NoExecute"), True),
        ({"keyPrefix": "dragoman"}, ("dragoman.internal/maintenance", "NoSchedule"), False),
    ],
)
def test_which_taints_count(item, taint, counts):
    spec = Spec.read({"metadata": {}, "spec": {"when": {"taints": [item]}}})
    assert spec.is_fault(DeviceTaint(*taint)) is counts


@pytest.mark.parametrize(
    ("spec", "text"),
    [
        ({"when": {"taints": [{"values": ["1"]}]}}, "must have either key or keyPrefix"),
        ({"when": {"taints": [{"key": "a", "keyPrefix": "a"}]}}, "either key or keyPrefix"),
        ({"when": {"taints": [{"key": "a", "effect": "NoSchedule"}]}}, "is not a known field"),
        ({"when": {"alerts": [{"name": "A"}]}}, "spec.test is required with when.alerts"),
        ({"when": {"alerts": [{"name": "A", "url": "http://a"}]}}, "is not a known field"),
        ({"when": {"alerts": [{"name": "A", "matchLabels": {"a": None}}]}}, "Labels.a is empty"),
    ],
)
def test_a_mistake_is_named(spec, text):
    with pytest.raises(InvalidField, match=text):
        Spec.read({"metadata": {}, "spec": spec})


def test_the_status_warns_of_a_star_and_of_the_effect_none():
    world = world_of(1, when={"taints": [{"key": XID}]})
    assert world.status["message"] == "no device has failed"
    assert "spec.when.taints[0] also matches the effect None" in details(world)
    world.change(when={"taints": [{"key": "HealthIssues-*", "effects": ["NoExecute"]}]})
    world.run(1)
    assert world.status["details"] == [world.status["message"]]
    assert world.status["message"].endswith("no taint matches; write keyPrefix: HealthIssues-")


def test_intels_changing_keys_are_one_fault():
    when = {"taints": [{"keyPrefix": "HealthIssues-", "effects": ["NoExecute"]}], "for": "0s"}
    world = world_of(2, when=when, repair=None, restartDriver=None)
    for key in ("memory", "memory_power", "power"):
        world.fail(world.cards[0], key=f"HealthIssues-{key}", effect="NoExecute")
        world.run(15)
    assert world.ends() == {0: "Recovering"}
    world.cards[0].taint = None
    world.run(5)
    assert world.ends() == {0: "Returned"}
    assert is_clean(world)


# -- the recipe for NVIDIA


def test_an_xid_that_is_harmless_to_the_card_evicts_nobody():
    world = world_of(2)
    world.schedule(world.cards[0])
    world.xid(world.cards[0], *NO_FAULT_OF_THE_CARD)
    world.run(30)
    assert (world.evictions, world.ends()) == ([], {})
    assert is_clean(world)


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_fault_that_is_overwritten_at_once_is_repaired(layout):
    world = NvidiaWorld(layout, "plain")
    world.run(1)
    pod = world.schedule(world.cards[0])
    world.xid(world.cards[0], 48, 45)
    world.run(60)
    assert (world.ends(), world.evictions, world.restarts) == ({0: "Returned"}, [pod], ["node"])
    assert not world.broken
    assert is_clean(world)


@pytest.mark.parametrize("when", [FATAL | {"latch": True}, FATAL], ids=["latch", "no latch"])
def test_of_two_failed_cards_both_return_and_the_third_never_notices(when):
    world = world_of(3, when=when)
    pod = world.schedule(world.cards[2])
    world.xid(world.cards[0], 119)
    world.xid(world.cards[1], 48)
    for _ in range(120):
        world.run(1)
        assert world.status["inRepair"] <= 1
        assert world.cards[1] not in world.broken or not world.schedule(world.cards[1])
    assert world.ends() == {0: "Returned", 1: "Returned"}
    assert (world.broken, world.evictions, [*world.pods_on]) == (set(), [], [pod])
    assert is_clean(world)


def test_a_fault_during_the_test_counts_though_it_is_overwritten():
    world = world_of(1)
    world.xid(world.cards[0], 48)
    until(world, lambda: world.tested)
    world.xid(world.cards[0], 48, 45)
    world.run(80, lambda name: world.works(name) and "Succeeded")
    assert (world.ends(), world.repair()["attempt"], world.broken) == ({0: "Returned"}, 2, set())
    assert is_clean(world)


@pytest.mark.parametrize("when", [FATAL | {"latch": True}, FATAL], ids=["latch", "no latch"])
def test_a_fault_during_the_restart_ends_the_attempt(when):
    world = world_of(1, when=when)
    world.xid(world.cards[0], 48)
    until(world, lambda: world.restarts)
    world.xid(world.cards[0], 62)
    world.run(60, lambda name: world.works(name) and "Succeeded")
    assert (world.ends(), world.repair()["attempt"], world.broken) == ({0: "Returned"}, 2, set())


def test_the_status_counts_the_cards_with_a_taint_that_no_policy_matches():
    world = world_of(3)
    for card in world.cards:
        world.fail(card, key="gpu.nvidia.com/gpu-lost", value="")
    world.run(1)
    assert (
        "matches the taint gpu.nvidia.com/gpu-lost:NoSchedule of 3 cards" in world.status["message"]
    )


# -- latches


def test_a_dry_run_says_that_the_source_of_a_latch_is_gone():
    world = world_of(1, dryRun=True)
    world.xid(world.cards[0], 48)
    world.run(2)
    assert "is gone" not in details(world)
    world.cards[0].taint = None
    world.run(2)
    assert "the source of its fault is gone, but the latch still counts; to dismiss" in details(
        world
    )


def test_a_latched_card_takes_no_pods_behind_the_brake_and_outlives_the_operator():
    world = world_of(2, maxUnavailable=0)
    card = world.cards[0]
    pod = world.schedule(card)
    world.xid(card, 48, 45)
    world.run(1)
    world.restart()
    world.renumber(*world.cards)
    world.run(8)
    assert (world.held(), world.evictions) == ({"gpu-1"}, [])
    assert (world.status["phase"], world.status["waiting"]) == ("Braking", 1)
    del world.pods_on[pod]
    world.change(maxUnavailable=1)
    world.run(60)
    assert (world.ends(), world.resets) == ({0: "Returned"}, [card])
    assert is_clean(world)


def test_a_latched_fault_waits_for_its_time_and_is_never_called_off():
    world = world_of(1, when=FATAL | {"latch": True, "for": "20s"})
    world.schedule(world.cards[0])
    world.budget_open = False
    world.xid(world.cards[0], 48)
    world.run(1)
    world.cards[0].taint = None
    world.run(15)
    assert (world.ends(), world.held()) == ({}, {"gpu-0"})
    world.run(60)
    assert world.ends() == {0: "Draining"}


@pytest.mark.parametrize("how", ["uncordon", "name", "time"])
def test_a_person_dismisses_a_latch(how):
    world = world_of(1, maxUnavailable=0)
    world.xid(world.cards[0], 48)
    world.run(10)
    world.xid(world.cards[0], 45)
    (name,) = world.cordons()
    if how == "uncordon":
        del world.drains[name]
    else:
        value = name if how == "name" else world.now().isoformat()
        world.policy["metadata"]["annotations"] = {latches.DISMISSED: value}
    world.run(8)
    assert is_clean(world)
    assert world.status["details"] == []
    assert "gpu-0: dismissed by a person" in world.events.record.call_args.args[3]
    world.xid(world.cards[0], 48, 45)
    world.run(8)
    assert world.held() == {"gpu-0"}, "a dismissal does not cover later faults"


def test_returning_a_card_by_hand_ends_its_latch_and_its_cordon():
    world = world_of(1, maxUnavailable=0)
    world.xid(world.cards[0], 48, 45)
    world.run(8)
    world.change(maxUnavailable=1)
    until(world, lambda: world.ends() == {0: "Failed"}, lambda _: "Failed")
    del world.drains[world.repair()["maintenance"]]
    world.run(10)
    assert is_clean(world)


def test_without_repair_and_test_a_latched_card_waits_for_a_person():
    world = world_of(1, repair=None, restartDriver=None, test=None, retestAfterReboot=None)
    world.xid(world.cards[0], 48, 45)
    world.run(20)
    assert (world.ends(), world.held()) == ({0: "Failed"}, {"gpu-0"})


def test_a_dry_run_latches_and_cordons_nothing():
    world = world_of(1, dryRun=True)
    world.xid(world.cards[0], 48, 45)
    world.run(20)
    assert (world.drains, world.restarts) == ({}, [])
    assert f"would be drained: taint {XID}=48:NoSchedule" in details(world)


def test_a_mass_fault_cordons_no_further_card():
    world = world_of(6, maxUnavailable=0, when=FATAL | {"latch": True, "for": "5m"})
    world.xid(world.cards[0], 48, 45)
    world.run(8)
    for card in world.cards[1:5]:
        world.xid(card, 48, 45)
    world.run(20)
    assert (world.status["phase"], world.held(), len(world.status["latched"])) == (
        "Held",
        {"gpu-0"},
        5,
    )
    world.confirm(1)
    world.run(10)
    assert len(world.held()) == 5


def test_the_latches_of_a_deleted_node_go_after_a_day():
    world = world_of(1, maxUnavailable=0)
    world.xid(world.cards[0], 48)
    world.run(8)
    world.delete_node("node")
    world.run(8)
    assert f"{latches.DISMISSED}={world.cordons()[0]}" in details(world)
    world.seconds += 86400
    world.run(8)
    assert is_clean(world)


def test_the_number_of_latches_is_limited(monkeypatch):
    monkeypatch.setattr(latching, "LATCHES_MAX", 1)
    world = world_of(2, maxUnavailable=0)
    for card in world.cards:
        world.xid(card, 48)
    world.run(8)
    assert (len(world.status["latched"]), world.status["waiting"]) == (1, 2)
    assert "1 further fault cannot be latched, since the limit is 1" in details(world)


# -- restarts


def test_a_wiped_taint_that_no_policy_repairs_waits_for_a_person():
    world = world_of(4)
    world.xid(world.cards[0], 48)
    world.fail(world.cards[1], key="gpu.nvidia.com/gpu-lost", value="")
    world.xid(world.cards[2], 43)
    world.run(80)
    (name,) = world.cordons()
    assert (world.ends(), world.held(), world.violations) == ({0: "Returned"}, {"gpu-1"}, [])
    assert f"gpu-lost:NoSchedule); to release it, run: dra uncordon --name {name}" in details(world)
    del world.drains[name]
    world.run(3)
    assert is_clean(world)


@pytest.mark.parametrize("sidecars", [[], [{"name": "proxy"}]], ids=["plain", "webhook"])
def test_no_restart_runs_beside_a_reset_or_another_restart(sidecars):
    def admit(body, **options):
        body["spec"]["containers"][:0] = sidecars
        return create_pod(body, **options)

    world = world_of(8, maxUnavailable=3)
    create_pod, world.create_pod = world.create_pod, admit
    slow = world.cards[1]
    for card in world.cards[:2]:
        world.xid(card, 48)
    world.run(40, lambda name: None if world.reset_by.get(name) is slow else world.works(name))
    assert (world.ends(), world.restarts) == ({0: "Restarting", 1: "Repairing"}, [])
    until(world, lambda: world.restarts)
    world.xid(world.cards[2], 48)
    world.run(120)
    assert world.ends() == dict.fromkeys(range(3), "Returned")
    assert is_clean(world)


def test_a_reset_waits_for_the_restart_of_another_policy():
    world = world_of(1)
    theirs = {"driver": "d", "pool": "node", "device": "nic", "node": "node", "fault": "f"}
    theirs |= {"maintenance": "m", "phase": "Restarting", "since": world.now().isoformat()}
    status = {"repairs": [theirs | {"driverPodUID": "u"}]}
    world.other_policies.append(world.policy | {"status": status})
    world.xid(world.cards[0], 48)
    world.run(30)
    assert (world.repair()["message"], world.jobs) == (
        "waits while the driver restarts for d/node/nic",
        {},
    )


@pytest.mark.parametrize(
    ("count", "text"), [(0, "has 0 pods on node node, not one"), (2, "has 2 pods on node node")]
)
def test_without_exactly_one_pod_of_the_driver_nothing_is_evicted(count, text):
    world = world_of(2, maxUnavailable=2, waitTimeout="30s")
    world.xid(world.cards[0], 48)
    until(world, lambda: world.resets)
    world.plugins["node"] *= count
    world.xid(world.cards[1], 48)
    world.run(60)
    assert (world.ends(), world.restarts) == ({0: "Failed"}, [])
    assert text in world.repair()["message"]
    assert f"gpu-1: not drained: DaemonSet nvidia/plugin {text}" in details(world)


def test_a_policy_cannot_choose_what_is_restarted():
    world = world_of(1)
    world.daemon_sets.clear()
    world.change()
    world.run(1)
    assert world.status["phase"] == "Refused"
    assert (
        "needs the operator's setting --driver-daemonset=gpu.nvidia.com=" in world.status["message"]
    )


def test_a_dry_run_names_a_wrong_daemon_set_before_any_fault():
    world = world_of(1, dryRun=True)
    world.daemon_sets["gpu.nvidia.com"] = "nvidia", "misspelt"
    world.change()
    world.run(1)
    assert "DaemonSet nvidia/misspelt has 0 pods on node node" in world.status["message"]


@pytest.mark.parametrize("value", ["true", "latched-nope", "2026-01-01", "2999-01-01T00:00:00Z"])
def test_a_dismissal_that_means_nothing_is_named(value):
    world = world_of(1, dryRun=True)
    world.xid(world.cards[0], 48, 45)
    world.policy["metadata"]["annotations"] = {latches.DISMISSED: value}
    world.run(5)
    assert f"'{value}' dismisses nothing; use a name such as latched-node-gpu-0-" in details(world)


def test_an_alert_with_other_labels_says_which_it_has():
    world = alerted(when={"alerts": [{"name": ALERT, "uuidLabel": "id", "pciAddressLabel": "at"}]})
    world.alert(world.cards[0])
    world.run(1)
    assert "no label id or at, only UUID, hostname, pci_bus_id; set uuidLabel" in details(world)


# -- alerts


def alerted(count=2, **spec):
    return world_of(count, recipe="nvidia-alerts", **spec)


@pytest.mark.parametrize(
    ("labels", "text"),
    [
        ({}, ""),
        ({"hostname": "dcgm-exporter-x7k2p", "pci_bus_id": ""}, ""),
        ({"UUID": ""}, ""),
        ({"UUID": "", "hostname": ""}, "hostname='' names no published card"),
        ({"UUID": "", "pci_bus_id": ""}, "names no published card"),
        ({"UUID": "GPU-replaced"}, "UUID='GPU-replaced', pci_bus_id='00000000:1B:00.0'"),
    ],
)
def test_an_alert_names_one_card_or_starts_nothing(labels, text):
    world = alerted(nodes=("a", "b"))
    world.alert(world.cards[3], **labels)
    world.run(3)
    assert world.ends() == ({} if text else {3: "Draining"})
    assert text in details(world)


def test_an_alert_that_names_several_cards_starts_nothing():
    world = alerted(1, nodes=("a", "b"))
    world.cards[1].uuid = world.cards[0].uuid
    world.alert(world.cards[0], hostname="c")
    world.run(3)
    assert (world.ends(), world.status["message"][-13:]) == ({}, "names 2 cards")


def test_only_firing_alerts_with_the_required_labels_count():
    item = {"name": ALERT, "matchLabels": {"cluster": "a"}, "uuidLabel": "gpu_uuid"}
    world = alerted(3, when={"alerts": [item], "for": "0s"}, maxUnavailable=3)
    for card, cluster, firing in zip(world.cards, "aab", (True, False, True), strict=True):
        world.alert(card, firing=firing, cluster=cluster, gpu_uuid=card.uuid, pci_bus_id="")
    world.run(3)
    assert world.ends() == {0: "Draining"}
    assert world.repair()["fault"] == f"alert {ALERT}: Xid 48"


def test_an_alert_that_ends_releases_nothing_but_the_test_does():
    world = alerted()
    world.schedule(world.cards[0])
    world.budget_open = False
    world.alert(world.cards[0])
    world.run(2)
    world.alerts.clear()
    world.run(30)
    assert world.ends() == {0: "Draining"}
    world.budget_open = True
    world.run(30)
    assert world.ends() == {0: "Returned"}
    assert is_clean(world)


def test_a_card_stays_out_while_its_alert_fires_or_prometheus_is_silent():
    world = alerted()
    world.alert(world.cards[0])
    world.run(40)
    assert world.repair()["message"] == f"stays out while it has the alert {ALERT}"
    world.problem = "Prometheus does not answer"
    world.run(40)
    assert world.repair()["message"].endswith(
        "until its alerts are known: Prometheus does not answer"
    )
    assert world.problem in details(world)
    assert world.status["conditions"][0].items() >= {
        ("status", "False"),
        ("reason", "AlertsUnknown"),
    }
    world.problem, world.alerts = "", []
    world.run(8)
    assert (world.ends(), world.repair()["attempt"]) == ({0: "Returned"}, 1)


@pytest.mark.parametrize("is_old", [True, False])
def test_an_alert_from_before_the_reset_is_no_relapse(is_old):
    world = alerted()
    world.alert(world.cards[0])
    world.run(2)
    of_other_replica = world.alerts.pop()
    until(world, lambda: world.ends() == {0: "Returned"})
    world.restart()
    world.alerts.append(of_other_replica) if is_old else world.alert(world.cards[0])
    world.run(15)
    assert world.outcomes() == ["Returned"] + ["Failed Relapse"] * (not is_old)


# -- random histories


@pytest.mark.soak
@pytest.mark.parametrize("number", range(4 * FACTOR))
def test_no_broken_card_is_ever_free_and_all_are_repaired(number):
    rng = random.Random(f"{os.environ['DRAGOMAN_SEED']}-{number}")
    options = {"maxUnavailable": rng.choice([1, 3]), "massFaultShare": "100%", "attempts": 10}
    options["repeatedFaults"] = None  # the recipe keeps a card out at its third fault
    world = NvidiaWorld(*rng.choices(LAYOUTS, k=3), nodes=("a", "b"), relapseWindow="0s", **options)
    world.run(1)
    for _ in range(40):
        card = rng.choice(world.cards)
        match rng.randrange(10):
            case 0 if card.published:
                world.faults.clear()
                world.xid(card, *rng.choice([(48,), (119,), (48, 45), (43,)]))
                world.run(1)  # the fault is in the status before the operator can crash
            case 1 | 2 if card.published and card not in world.broken:
                world.schedule(card, rng.choice(card.names))
            case 3:
                world.faults = [""] * rng.randrange(12) + [rng.choice(["refused", "lost", "crash"])]
            case 4:
                world.restart()
            case 5:
                world.budget_open = rng.random() < 0.7
        world.run(
            rng.choice([1, 3, 6]), lambda name: world.works(name) if rng.random() < 0.7 else None
        )
        latched = {item["holds"][0]["uuid"] for item in world.status.get("latched", ())}
        assert {card.uuid for card in world.broken} <= latched
        assert not world.violations
    world.faults, world.budget_open = [], True
    for _ in range(40):
        world.run(15)
        if not world.drains:
            break
    world.run(3)
    assert not world.broken
    assert is_clean(world)
