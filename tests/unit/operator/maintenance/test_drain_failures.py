"""What a drain does when a request fails, its plan changes, or its objects are not what it knew."""

import copy
from dataclasses import replace
from unittest.mock import Mock

import pytest

from dra_core.errors import ApiForbidden, ApiUnavailable
from dra_core.model.reduced import PodClaim
from dra_operator.process.interfaces import EvictionRefused
from dra_testing.operator.drain_simulation import Operator, Server


def draining(*pods, limit=5, deadline=1000, allowed=20):
    """``pods`` has their number for each device."""
    server = Server(limit, deadline)
    server.allowed = allowed
    for count in pods:
        server.add_device(count, 0)
    return server, Operator(server)


def evicted(server):
    return [pod for pod in server.pods.values() if pod.deleting]


def status(server):
    return server.data["status"]


def edit(server, **spec):
    server.data = copy.deepcopy(server.data)
    server.data["spec"] |= spec
    server.data["metadata"]["generation"] += 1


def test_only_the_leader_taints_and_it_gives_the_scheduler_two_seconds():
    server, operator = draining(1)
    operator.is_leader = False
    operator.run(5)
    assert not server.rules
    operator.is_leader = True
    operator.run(3)
    assert server.tainted("NoSchedule") == {"gpu-0"}
    assert not evicted(server)
    operator.run(1)
    assert evicted(server)


def test_nobody_is_evicted_until_a_refused_rule_is_written():
    server, operator = draining(1)
    server.create_rule = Mock(side_effect=ApiForbidden("a policy says no"))
    operator.run(20)
    assert (status(server)["phase"], evicted(server)) == ("Pending", [])
    assert "a policy says no" in status(server)["details"][0]
    assert server.create_rule.call_count < 8
    del server.create_rule
    operator.run(12)
    assert evicted(server)


def test_without_a_watch_of_rules_a_drain_is_refused_until_there_is_one():
    server, operator = draining(1)
    operator.unwatched["devicetaintrules"] = "not served"
    operator.run(5)
    assert (status(server)["phase"], evicted(server)) == ("Refused", [])
    operator.unwatched.clear()
    operator.controller.queue_all()
    operator.run(5)
    assert evicted(server)


@pytest.mark.parametrize(
    "change", [{}, {"uid": "a-namesake"}, {"deletionTimestamp": "2026-01-01T00:00:00Z"}, None]
)
def test_a_maintenance_that_has_ended_unnoticed_taints_nothing(change):
    server, operator = draining(1)
    operator.sync()
    if change is None:
        server.data = None
    else:
        server.data = server.data | {"metadata": server.data["metadata"] | change}
    operator.run(5, watching=False)
    assert bool(server.rules) is (change == {})


def test_a_new_leader_counts_the_evictions_that_its_store_has_not_seen():
    server, operator = draining(1, 1, 1, limit=2)
    operator.run(4)
    operator.restart()
    operator.run(10, watching=False)
    assert len(evicted(server)) == 2
    server.remove_pods(evicted(server))
    operator.run(5)
    assert len(evicted(server)) == 1


@pytest.mark.parametrize(
    ("error", "asked"), [(ApiUnavailable("no answer"), 1), (EvictionRefused("budget"), 2)]
)
def test_an_unanswered_eviction_keeps_its_place_and_a_refused_one_does_not(error, asked):
    server, operator = draining(1, 1, limit=1)
    server.evict = Mock(side_effect=error)
    operator.run(10)
    assert len({call.args[0].uid for call in server.evict.mock_calls}) == asked
    assert not status(server)["evicted"]


def test_a_refusal_is_repeated_as_a_dry_run_after_retry_after_or_an_edit():
    server, operator = draining(1)
    server.evict = Mock(side_effect=EvictionRefused("budget", 20))
    operator.run(30)
    assert [call.kwargs for call in server.evict.mock_calls] == [{}, {"dry_run": True}]
    del server.evict
    edit(server, reason="the budget is mended")
    operator.run(2)
    assert evicted(server)


def test_the_pods_of_a_claim_go_together_or_not_at_all():
    server, operator = draining(3, allowed=2)
    operator.run(10)
    assert not evicted(server)
    server.allowed = 3
    operator.run(5)
    assert len(evicted(server)) == 3


def test_a_lost_lease_stops_in_the_middle_of_a_group_and_the_next_leader_finishes_it():
    server, operator = draining(3)

    def evict(pod, *, dry_run=False):
        Server.evict(server, pod, dry_run=dry_run)
        operator.is_leader = dry_run

    server.evict = evict
    operator.run(10)
    assert len(evicted(server)) == 1
    del server.evict
    Operator(server).run(5)
    assert len(evicted(server)) == 3


def test_a_dry_run_writes_only_its_status():
    server, operator = draining(1, deadline=0)
    edit(server, dryRun=True)
    operator.run(10)
    assert (status(server)["phase"], server.rules, evicted(server)) == ("DryRun", {}, [])


def test_the_rule_of_a_deadline_needs_the_right_and_goes_with_the_pods_or_the_deadline():
    server, operator = draining(1, 1, deadline=5, allowed=0)
    operator.missing_rights = "may not delete pods"
    operator.run(10)
    assert not server.tainted("NoExecute")
    assert "still respect PodDisruptionBudgets" in status(server)["details"][0]
    operator.missing_rights = ""
    operator.run(10)
    assert server.tainted("NoExecute") == {"gpu-0", "gpu-1"}
    server.remove_pods([server.pods["gpu-0-0"]])
    operator.run(2)
    assert server.tainted("NoExecute") == {"gpu-1"}
    edit(server, deadline=None)
    operator.run(2)
    assert not server.tainted("NoExecute")
    assert server.tainted("NoSchedule") == {"gpu-0", "gpu-1"}


def test_the_rule_of_a_namesake_goes_once_it_is_replaced_and_that_of_a_stranger_stays():
    server, operator = draining(1, allowed=0)
    operator.run(1)
    own, rule = server.rules.popitem()
    for name in ("dragoman-maintenance-of-a-namesake", "strangers"):
        server.rules[name] = replace(rule, metadata=replace(rule.metadata, name=name, uid=name))
    operator.run(1)
    assert len(server.rules) == 3
    operator.run(2)
    assert server.rules.keys() == {own, "strangers"}


def test_a_claim_that_its_pod_does_not_name_is_reported_with_that_pod():
    server, _ = draining(1)
    server.pods["gpu-0-0"] = replace(server.pods["gpu-0-0"], claims=(PodClaim("composed"),))
    Operator(server).run(10)
    (detail,) = status(server)["details"]
    assert "still reserved for pod ns/gpu-0-0" in detail
