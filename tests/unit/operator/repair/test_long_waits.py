"""A long wait fires an alert, and ``dra doctor`` says what it is for and what ends it."""

import pytest

from dra_cli.doctor.waiting_repairs import DELAYED_AFTER, STUCK_AFTER
from dra_core.repair.repair_states import Phase
from dra_testing.repair import wait_cycles
from dra_testing.repair.fleet_simulation import DAY, HOUR
from dra_testing.repair.wait_checks import alerts, doctor
from dra_testing.repair.wait_cycles import fleet, repair_of
from dra_testing.repair.xids import DOUBLE_BIT_ECC_ERROR, FALLEN_OFF_THE_BUS
from testcluster.repository import MANIFESTS


def test_doctor_waits_as_long_as_the_shipped_alerts():
    rules = (MANIFESTS / "components/monitoring/alerts.yaml").read_text()
    stuck = rules.partition("alert: DeviceRepairsStuck")[2].partition("labels:")[0]
    delayed = rules.partition("alert: DeviceRepairsDelayed")[2].partition("labels:")[0]
    assert f"for: {STUCK_AFTER // 60}m\n" in stuck
    assert f"> {DELAYED_AFTER}\n" in delayed


# -- a card that leaves its slice


def vanish(cluster, xid=DOUBLE_BIT_ECC_ERROR):
    cluster.report_xid(cluster.cards[0], xid)
    cluster.cards[0].published = False
    cluster.wait(10)


def test_a_card_that_vanishes_before_its_repair_is_reported_after_a_day():
    cluster = fleet()
    vanish(cluster)
    cluster.wait(DAY - HOUR)
    assert (alerts(cluster, "p"), doctor(cluster)) == ([], [])

    cluster.wait(2 * HOUR)
    assert alerts(cluster, "p") == ["DeviceRepairsDelayed"]
    (finding,) = doctor(cluster)
    assert finding.code == "card-unpublished"
    assert "node/gpu-0 has had a fault since" in finding.text

    cluster.cards[0].published = True
    cluster.run_until_outcomes("Returned")
    assert (alerts(cluster, "p"), doctor(cluster)) == ([], [])


def test_doctors_command_dismisses_only_the_fault_of_the_removed_card():
    cluster = fleet(requireApproval=True)
    vanish(cluster)
    cluster.run_command(*cluster.awaiting(), "--yes")
    cluster.wait(DAY + HOUR)
    assert alerts(cluster, "p") == ["DeviceRepairsDelayed"]
    (finding,) = doctor(cluster)
    cluster.report_xid(cluster.cards[1], DOUBLE_BIT_ECC_ERROR)
    key, _, value = finding.fix.split()[-1].partition("=")
    cluster.edit("p", {key: value})
    cluster.wait(10)
    assert alerts(cluster, "p") == ["DeviceRepairsAwaitApproval"]
    assert [latch["device"] for latch in cluster.status["latched"]] == ["gpu-1"]


def test_a_card_has_not_vanished_while_a_neighbours_repair_stops_the_driver():
    cluster = fleet(requireApproval=True, pauseClients=True, maxUnavailable=2)
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.wait(2 * DAY)
    cluster.reset_seconds = 480
    cluster.request(cluster.cards[2])
    cluster.wait(100)
    assert "DeviceRepairsDelayed" not in alerts(cluster, "p")


def test_a_vanished_card_that_the_policy_no_longer_selects_is_not_reported():
    cluster = fleet()
    vanish(cluster)
    cluster.edit("p", devices=[{"driver": "gpu.nvidia.com", "device": "gpu-2"}])
    cluster.wait(2 * DAY)
    assert (alerts(cluster, "p"), doctor(cluster)) == ([], [])


def test_a_dry_run_reports_no_vanished_card():
    cluster = fleet(dryRun=True)
    vanish(cluster)
    cluster.wait(2 * DAY)
    assert cluster.status["latched"]
    assert (alerts(cluster, "p"), doctor(cluster)) == ([], [])


def test_a_vanished_card_that_another_policy_repairs_is_left_to_that_one():
    cluster = fleet(max_rebooting_nodes=None)
    cluster.add_policy(maxUnavailable=0)
    cluster.run(1)
    vanish(cluster, FALLEN_OFF_THE_BUS)
    cluster.wait(2 * DAY)
    assert cluster.second["status"]["latched"]
    assert alerts(cluster, "q") == []
    assert [finding.code for finding in doctor(cluster)] == ["repair-failed"]


# -- a repair that waits


def drain_against_budget(cluster):
    cluster.schedule(cluster.cards[0])
    cluster.budget_open = False
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.wait(30)


def test_doctor_names_a_budget_once_the_alert_fires():
    cluster = fleet()
    drain_against_budget(cluster)
    cluster.wait(STUCK_AFTER - 60)
    assert doctor(cluster) == []
    cluster.wait(60)
    (finding,) = doctor(cluster)
    assert finding.code == "repair-stuck"
    assert finding.subject == f"DeviceRepair {repair_of(cluster, 'gpu-0').name}"
    assert "1 pod left" in finding.text
    assert "PodDisruptionBudget" in finding.fix


def test_doctor_names_a_budget_beside_a_missing_template():
    cluster = fleet()
    drain_against_budget(cluster)
    cluster.templates.discard("nvidia-test")
    cluster.wait(STUCK_AFTER)
    (finding,) = (finding for finding in doctor(cluster) if finding.code == "repair-stuck")
    assert "PodDisruptionBudget" in finding.fix


def test_doctor_names_the_maintenance_of_an_admin():
    cluster = fleet()
    drain_against_budget(cluster)
    name = cluster.hold(cluster.cards[0], evict=False)
    cluster.budget_open = True
    cluster.wait(STUCK_AFTER)
    (finding,) = doctor(cluster)
    assert finding.text.endswith(f"waits while DeviceMaintenance {name} has the card")
    assert finding.fix.endswith(f"dra uncordon --name {name}")
    del cluster.drains[name]
    cluster.run_until_outcomes("Returned")


def test_doctor_names_a_dry_run_and_not_the_last_message():
    cluster = fleet()
    wait_cycles.begin_reset(cluster)
    cluster.edit("p", dryRun=True)
    cluster.wait(STUCK_AFTER)
    (finding,) = doctor(cluster)
    assert finding.text.endswith("it is suspended, since DeviceRepairPolicy p is a dry run")
    assert finding.fix.startswith("set spec.dryRun to false in DeviceRepairPolicy p")
    cluster.edit("p", dryRun=False)
    cluster.run_until_outcomes("Returned")


def test_doctor_names_the_invalid_policy_that_holds_up_a_neighbour():
    cluster = fleet()
    wait_cycles.begin_restart(cluster)
    cluster.edit("p", waitTimeout="soon")
    cluster.wait(60)
    cluster.report_xid(cluster.cards[2], DOUBLE_BIT_ECC_ERROR)
    cluster.wait(STUCK_AFTER + 60)
    subject = f"DeviceRepair {repair_of(cluster, 'gpu-2').name}"
    (finding,) = (item for item in doctor(cluster) if item.subject == subject)
    assert "waits while the driver restarts" in finding.text
    assert "correct DeviceRepairPolicy p" in finding.fix


def test_doctor_names_the_failed_repair_for_which_a_retry_waits():
    cluster = fleet(has_boards=True)
    cluster.dead.add(cluster.cards[0])
    wait_cycles.fail_second_card_before_a_retry(cluster)
    cluster.wait(HOUR)
    older = repair_of(cluster, "gpu-0").name
    subject = f"DeviceRepair {repair_of(cluster, 'gpu-1').name}"
    (finding,) = (item for item in doctor(cluster) if item.subject == subject)
    assert f"its retry waits: waits while DeviceMaintenance {older} has the card" in finding.text
    assert finding.fix.startswith(f"it goes on after DeviceRepair {older}")


def test_doctor_names_a_repair_during_a_retry_after_a_day_of_retries():
    cluster = fleet()
    wait_cycles.begin_reset(cluster)
    cluster.hanging.add(cluster.cards[0])
    wait_cycles.fail_card_beside_dry_run(cluster)
    cluster.wait(HOUR)
    cluster.seconds += DAY
    cluster.wait(60)
    repair = repair_of(cluster, "gpu-2")
    assert repair.phase is Phase.RESTARTING
    (finding,) = (item for item in doctor(cluster) if item.subject.endswith(repair.name))
    assert "it has been retried since" in finding.text
    assert "set spec.dryRun to false in DeviceRepairPolicy p" in finding.fix


@pytest.mark.parametrize("test_seconds", [0, 2 * HOUR], ids=["a short test", "a long test"])
def test_a_healthy_repair_has_no_finding(test_seconds):
    cluster = fleet(test={"template": "nvidia-test", "timeout": "3h", "deviceClassName": "gpu"})
    cluster.test_seconds = test_seconds
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    for seconds in (3, 3, 3, 3, 3, 3, STUCK_AFTER + 600, HOUR, 60):
        cluster.wait(seconds)
        assert doctor(cluster) == []
    assert cluster.outcomes() == ["Returned"]
