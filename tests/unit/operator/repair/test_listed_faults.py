"""``dra repair start`` accepts the answer to its question as long as the fault is the same."""

import pytest

from dra_cli.commands.drain import questions
from dra_testing.repair.approval_simulation import ApprovingFleet
from dra_testing.repair.wait_cycles import fleet
from dra_testing.repair.xids import DOUBLE_BIT_ECC_ERROR, FALLEN_OFF_THE_BUS

HARMLESS_XID = 13


def listed_late(**spec):
    """The operator sees the taint two minutes after the driver has added it, and lists its card."""
    cluster = ApprovingFleet(2, requireApproval=True, pauseClients=False, **spec)
    cluster.fail(cluster.cards[0], value=str(DOUBLE_BIT_ECC_ERROR))
    cluster.seconds += 120
    cluster.until(cluster.awaiting)
    return cluster


def approve_during(change, cluster, monkeypatch):
    def answer(*_, **__):
        change(cluster)
        cluster.run(3)
        return True

    monkeypatch.setattr(questions, "is_confirmed", answer)
    return cluster.run_command(*cluster.awaiting())


def lift_taint(cluster):
    cluster.cards[0].taint = None


def overwrite_taint(cluster):
    cluster.report_xid(cluster.cards[0], HARMLESS_XID)


def repeat_xid(cluster):
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)


def lose_card(cluster):
    cluster.report_xid(cluster.cards[0], FALLEN_OFF_THE_BUS)


def replace_card(cluster):
    cluster.replace(cluster.cards[0])


def dismiss_and_fail_again(cluster):
    cluster.edit("p", {"dragoman/dismissed": cluster.status["latched"][0]["name"]})
    repeat_xid(cluster)


@pytest.mark.parametrize("change", [lift_taint, overwrite_taint, repeat_xid])
def test_an_approval_is_accepted_while_the_sticky_fault_is_the_same(change, monkeypatch):
    cluster = listed_late()
    (listed,) = cluster.awaiting()
    approve_during(change, cluster, monkeypatch)
    assert [record.time for record in cluster.history()] == [listed.approval.time]
    cluster.run_until_outcomes("Returned")


def test_a_card_stays_listed_if_its_taint_goes_within_the_delay_of_the_policy(monkeypatch):
    when = {"taints": [{"key": "gpu.nvidia.com/xid"}], "latch": True, "for": "60s"}
    cluster = listed_late(when=when)
    approve_during(lift_taint, cluster, monkeypatch)
    cluster.run_until_outcomes("Returned")


@pytest.mark.parametrize("change", [lose_card, replace_card, dismiss_and_fail_again])
def test_an_approval_is_refused_if_the_card_or_its_fault_is_another(change, monkeypatch):
    cluster = listed_late()
    result = approve_during(change, cluster, monkeypatch)
    assert "no longer waits for approval as shown" in result.err
    assert cluster.permitted == set()


def test_a_repeated_xid_counts_once_if_a_restore_cancels_its_approval():
    limit = {"count": 2, "days": 30}
    cluster = fleet(requireApproval=True, maxUnavailable=0, repeatedFaults=limit)
    for _ in range(2):
        repeat_xid(cluster)
        cluster.wait(30)
    cluster.run_command(*cluster.awaiting(), "--yes")
    cluster.run(5)
    cluster.restore()
    cluster.wait(300)
    cluster.change(maxUnavailable=1)
    cluster.run_command(*cluster.awaiting(), "--yes")
    cluster.wait(300)
    assert cluster.outcomes()[-1] == "Returned"
