"""An approval evicts only the pods that ``dra repair start`` has shown."""

from unittest import mock

import pytest

from dra_cli.commands.drain import drained_pods, setup
from dra_cli.commands.repair import proposals
from dra_testing.repair.approval_simulation import ApprovingFleet
from dra_testing.repair.fleet_simulation import DAY, HOUR
from dra_testing.repair.xids import DOUBLE_BIT_ECC_ERROR

POSSIBLE = "may be evicted"


@pytest.fixture(autouse=True)
def _no_work_is_lost(monkeypatch):
    """The simulation's pods lack a controller, which alone would need --yes, and containers."""
    monkeypatch.setattr(proposals, "forecast", lambda *_: ())
    monkeypatch.setattr(drained_pods, "losses", lambda *_: ())


def fleet(**spec):
    return ApprovingFleet(3, **{"requireApproval": True, "pauseClients": False} | spec)


def fail(cluster, card):
    cluster.report_xid(card, DOUBLE_BIT_ECC_ERROR)
    cluster.wait(10)


def start(cluster, *flags):
    (waiting,) = cluster.awaiting()
    return cluster.run_command(waiting, *flags)


def on_partitions(cluster):
    card = cluster.cards[0]
    card.layout = "dynamic"
    cluster.wait(2)
    return [cluster.schedule(card, name) for name in ("gpu-0-mig-0", "gpu-0-mig-1")]


def on_its_board(cluster):
    return [cluster.schedule(cluster.cards[1])]


@pytest.mark.parametrize(
    ("spec", "schedule"),
    [({}, on_partitions), ({"has_boards": True}, on_its_board)],
    ids=["partitions", "group"],
)
def test_the_pods_of_an_unpublished_card_are_shown(spec, schedule):
    cluster = fleet(**spec)
    pods = schedule(cluster)
    stranger = cluster.schedule(cluster.cards[2])
    fail(cluster, cluster.cards[0])
    with cluster.driver_away("node"):
        preview = start(cluster, "--dry-run").out
        question = start(cluster).err
    for pod in pods:
        assert f"pod default/{pod}: would be evicted" in preview
        assert f"default/{pod}" in question
    assert f"default/{stranger}" not in preview + question
    cluster.wait(60)
    assert sorted(cluster.evictions) == sorted(pods)


def test_without_a_rule_the_pods_of_unpublished_devices_need_consent():
    cluster = fleet(dryRun=True)  # it remembers the fault, but cordons nothing
    pods = on_partitions(cluster)
    stranger = cluster.schedule(cluster.cards[2])
    fail(cluster, cluster.cards[0])
    with cluster.driver_away("node"):
        cluster.edit("p", dryRun=False)
        cluster.wait(10)
        preview = start(cluster, "--dry-run").out
        refused = start(cluster)
        assert cluster.records == {}
        start(cluster, "--yes")
    for pod in (*pods, stranger):
        assert f"pod default/{pod}: {POSSIBLE}" in preview
        assert f"default/{pod}" in refused.err
    assert refused.status == 1
    assert "add --yes" in refused.err
    cluster.wait(60)
    assert sorted(cluster.evictions) == sorted(pods)


def test_a_member_of_the_group_that_was_unpublished_at_the_fault_is_shown():
    cluster = fleet(has_boards=True)
    (pod,) = on_its_board(cluster)
    cluster.cards[1].published = False
    cluster.wait(5)
    fail(cluster, cluster.cards[0])
    assert f"pod default/{pod}: {POSSIBLE}" in start(cluster, "--dry-run").out
    start(cluster, "--yes")
    cluster.cards[1].published = True
    cluster.wait(60)
    assert cluster.evictions == [pod]
    assert cluster.violations == []


def test_a_member_that_is_back_before_the_operator_has_seen_it_is_shown():
    cluster = fleet(has_boards=True)
    (pod,) = on_its_board(cluster)
    stranger = cluster.schedule(cluster.cards[2])
    cluster.cards[1].published = False
    cluster.wait(5)
    fail(cluster, cluster.cards[0])
    cluster.cards[1].published = True
    preview = start(cluster, "--dry-run").out
    assert f"pod default/{pod}: would be evicted" in preview
    assert f"default/{stranger}" not in preview


def test_a_member_that_is_back_while_the_card_is_unpublished_is_shown():
    cluster = fleet(has_boards=True)
    card, member, _ = cluster.cards
    (pod,) = on_its_board(cluster)
    member.published = False
    cluster.wait(5)
    fail(cluster, card)
    card.published = False
    member.published = True
    cluster.wait(10)
    assert f"pod default/{pod}: {POSSIBLE}" in start(cluster, "--dry-run").out
    start(cluster, "--yes")
    card.published = True
    cluster.wait(60)
    assert cluster.evictions == [pod]


@pytest.mark.parametrize("unpublished", ["the member", "the failed card"])
def test_the_function_of_a_member_that_was_unpublished_at_the_fault_is_shown(unpublished):
    cluster = fleet(has_boards=True, has_functions=True)
    card, member, _ = cluster.cards
    on_its_board(cluster)
    cluster.schedule_on_function(member)
    (pod,) = cluster.function_pods
    member.published = False
    cluster.wait(5)
    fail(cluster, card)
    if unpublished == "the failed card":
        card.published = False
        member.published = True
        cluster.wait(10)
    assert f"pod default/{pod}: {POSSIBLE}" in start(cluster, "--dry-run").out
    start(cluster, "--yes")
    card.published = member.published = True
    cluster.wait(60)
    assert pod in cluster.evictions


def test_a_device_without_the_attribute_is_no_member_of_an_unpublished_card():
    cluster = fleet(together={"attributes": ["uuid", "nvlinkDomain"]})
    cluster.schedule(cluster.cards[1])
    fail(cluster, cluster.cards[0])
    cluster.cards[0].published = False
    cluster.wait(10)
    assert POSSIBLE not in start(cluster).err
    assert len(cluster.records) == 1


def test_a_published_card_needs_no_consent_for_another_unpublished_one():
    cluster = fleet()
    cluster.schedule(cluster.cards[1])
    cluster.cards[1].published = False
    fail(cluster, cluster.cards[0])
    assert POSSIBLE not in start(cluster).err
    assert len(cluster.records) == 1


def answer_after(cluster, meanwhile):
    """Runs the command on a terminal, and answers "y" after ``meanwhile``."""

    def confirm(*_, **__):
        meanwhile()
        return True

    with (
        mock.patch.object(setup, "is_interactive", return_value=True),
        mock.patch("click.confirm", confirm),
    ):
        return start(cluster)


@pytest.mark.parametrize("fails_again", [True, False], ids=["changed", "gone"])
def test_a_late_answer_creates_nothing(fails_again):
    cluster = fleet(relapseWindow="0s")
    card = cluster.cards[0]
    first = cluster.schedule(card)
    fail(cluster, card)

    def colleague_is_first():
        start(cluster, "--yes")
        cluster.wait(HOUR)
        cluster.schedule(card)
        if fails_again:
            fail(cluster, card)

    late = answer_after(cluster, colleague_is_first)
    cluster.wait(60)
    assert late.status == 1
    assert "gpu-0 no longer waits for approval as shown" in late.err
    assert len(cluster.records) == 1
    assert cluster.evictions == [first]


def test_a_slow_answer_counts_while_the_card_waits_as_shown():
    cluster = fleet()
    pod = cluster.schedule(cluster.cards[0])
    fail(cluster, cluster.cards[0])
    answer_after(cluster, lambda: cluster.wait(HOUR))
    cluster.wait(60)
    assert cluster.evictions == [pod]


def test_the_verdict_on_repeated_faults_is_no_promise():
    cluster = fleet(repeatedFaults={"count": 2, "days": 1}, relapseWindow="0s")
    card = cluster.cards[0]
    fail(cluster, card)
    start(cluster)
    cluster.wait(DAY - HOUR)
    cluster.edit("p", maxUnavailable=0)
    fail(cluster, card)
    question = start(cluster).err
    assert "gpu-0 would now stay out for its replacement" in question
    assert "may then reset" in question
    assert "will not be reset" not in question
    cluster.wait(2 * HOUR)
    cluster.edit("p", maxUnavailable=1)
    cluster.wait(300)
    assert cluster.resets == [card, card]
