"""A pod that may finish until a drain's deadline is told so, and ``dra explain`` repeats it."""

import json
from unittest.mock import Mock

import pytest

from dra_core import times
from dra_core.control import drain_deadlines
from dra_core.control.maintenance import TAINT_KEY
from dra_core.model.reduced import Pod
from dra_operator.process.events import KubeEventRecorder
from dra_operator.process.resources import MAINTENANCES
from dra_testing.objects import builders
from dra_testing.objects.small_clusters import event, node, running
from dra_testing.operator.drain_simulation import Operator, Server
from dra_testing.programs.command_line import dra

HOURS = 8 * 3600


def cordon(**spec):
    server = Server(1, HOURS)
    server.data["spec"] |= {"evict": False, "reason": "new fans", **spec}
    server.add_device(2, 0)
    return Operator(server)


def change(operator, **spec):
    data = operator.server.data
    generation = data["metadata"]["generation"] + 1
    metadata = data["metadata"] | {"generation": generation, "resourceVersion": f"9{generation}"}
    operator.server.data = data | {"metadata": metadata, "spec": data["spec"] | spec}


def notices(operator):
    calls = (call.args for call in operator.events.record.mock_calls if call.args)
    return [(pod.uid, note) for pod, _, reason, note in calls if reason == drain_deadlines.EVENT]


def test_each_pod_is_told_the_time_and_the_maintenance_once():
    operator = cordon()
    operator.run(300)
    text = drain_deadlines.notice("m", operator.server.deadline, "new fans")
    assert sorted(notices(operator)) == [(uid, text) for uid in sorted(operator.server.pods)]


def test_the_event_is_renewed_before_it_expires():
    operator = cordon()
    operator.run(2000)
    assert len(notices(operator)) == 4


def test_a_pod_that_comes_later_is_told_too():
    operator = cordon()
    operator.run(10)
    operator.server.add_device(1, 0)
    operator.run(10)
    assert {uid for uid, _ in notices(operator)} == operator.server.pods.keys()


def test_a_failed_event_is_sent_again():
    operator = cordon()
    operator.events.record = Mock(side_effect=[False, True, True])
    operator.run(300)
    assert len(notices(operator)) == 3


@pytest.mark.parametrize("spec", [{"deadline": None}, {"dryRun": True}], ids=["cordon", "dry run"])
def test_without_a_deadline_that_counts_nothing_is_sent(spec):
    operator = cordon(**spec)
    operator.run(10)
    assert notices(operator) == []


@pytest.mark.parametrize("deadline", ["2099-01-01T00:00:00Z", ""], ids=["moved", "removed"])
def test_a_changed_deadline_is_announced(deadline):
    operator = cordon()
    operator.run(10)
    change(operator, deadline=deadline or None)
    operator.run(200)
    later = [drain_deadlines.read(note)[:2] for _, note in notices(operator)[2:]]
    assert later == [("m", deadline)] * 2


def withdrawn(operator):
    return sorted(uid for uid, note in notices(operator) if note == drain_deadlines.withdrawal("m"))


def undrain(operator):
    operator.store.remove(MAINTENANCES, [operator.server.data["metadata"]["uid"]])


def test_a_new_leader_withdraws_a_deadline_that_was_removed_meanwhile():
    operator = cordon()
    operator.run(10)
    change(operator, deadline=None)
    successor = Operator(operator.server)
    successor.run(10)
    assert withdrawn(successor) == sorted(operator.server.pods)


def test_a_new_leader_sends_nothing_about_an_unchanged_cordon():
    operator = cordon(deadline=None)
    operator.run(10)
    successor = Operator(operator.server)
    successor.run(10)
    assert notices(successor) == []


def test_an_undrain_withdraws_the_notices_once():
    operator = cordon()
    operator.run(10)
    undrain(operator)
    operator.run(2000)
    assert withdrawn(operator) == sorted(operator.server.pods)


def test_an_undrain_of_a_cordon_without_a_deadline_sends_nothing():
    operator = cordon(deadline=None)
    operator.run(10)
    undrain(operator)
    operator.run(10)
    assert notices(operator) == []


def test_a_successor_with_the_same_name_keeps_its_notices():
    operator = cordon()
    operator.run(10)
    undrain(operator)
    data = operator.server.data
    successor = data | {"metadata": data["metadata"] | {"uid": "successor"}}
    operator.store.handle(MAINTENANCES, None, successor)
    operator.run(1)
    assert withdrawn(operator) == []


def test_the_pods_of_a_device_that_leaves_the_drain_are_told():
    operator = cordon()
    operator.run(10)
    change(operator, devices=[{"driver": "other.example.com", "pool": "other"}])
    operator.run(1)
    assert withdrawn(operator) == sorted(operator.server.pods)


def test_a_deadline_that_is_moved_back_is_announced_again():
    api = Mock()
    events = KubeEventRecorder(api, lambda _: None, "operator-1", "Evict")
    for note in ("at 8", "at 9", "at 8"):
        events.record(Pod("ml", "train", "uid"), "Warning", drain_deadlines.EVENT, note)
    assert api.request.call_count == 3


def explain(*messages, drained="gpu-0", prepare_error=""):
    taint = builders.taint(TAINT_KEY, "NoSchedule", value="fans")
    items = [*node("n1", 2), *running("train", "n1/gpu-0")]
    items.append(builders.taint_rule("r", {"device": drained}, taint))
    if prepare_error:
        next(item for item in items if item["kind"] == "Pod")["status"]["phase"] = "Pending"
        failure = event("Pod", "train", "FailedPrepareDynamicResources", prepare_error)
        items.append(failure | {"lastTimestamp": "2025-12-31T23:59:00Z"})
    for number, message in enumerate(messages):
        item = event("Pod", "train", drain_deadlines.EVENT, message)
        item["metadata"]["name"] += str(number)
        items.append(item | {"eventTime": f"2026-01-01T00:0{number}:00Z"})
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    return dra("explain", "ml/train", "-f", "-", stdin=text).out


NOTICE = "DeviceMaintenance fans evicts this pod at 2026-01-01T22:00:00Z unless it has finished"


def test_explain_names_the_deadline_of_a_running_pod():
    first, second, *_ = explain(NOTICE).splitlines()
    assert first == "pod ml/train runs on n1; a drain evicts it at 2026-01-01T22:00:00Z"
    assert NOTICE in second


def test_a_notice_does_not_hide_why_a_pod_cannot_start():
    first, details = explain(NOTICE, prepare_error="no firmware").split("\n", 1)
    assert first == "pod ml/train is on n1, but its devices are not prepared: no firmware"
    assert NOTICE in details


def test_explain_forgets_a_deadline_that_is_over():
    assert "evicts" not in explain(NOTICE, drained="gpu-1")
    assert "evicts" not in explain(NOTICE, drain_deadlines.withdrawal("fans"))


# -- a budget holds up the drain -------------------------------------------------------------------


def blocked(**spec):
    """The budget "web" allows no eviction of the drain's only pod."""
    server = Server(1, HOURS)
    server.data["spec"] |= spec
    server.add_device(1, 0)
    return Operator(server)


def announced(operator):
    return [drain_deadlines.read(note) for _, note in notices(operator)]


CANNOT_DELETE = {
    "no permission": {"missing_rights": "the operator is not allowed to delete pods"},
    "the operator evicts without --delete-after": {"keeps_budgets": True},
}


def test_a_blocked_pod_hears_once_of_its_budget_and_its_deletion():
    operator = blocked()
    operator.run(300)
    assert announced(operator) == [("m", times.text(operator.server.deadline), "web", True)]


@pytest.mark.parametrize("case", CANNOT_DELETE)
def test_no_deletion_is_announced_that_cannot_happen(case):
    operator = blocked()
    vars(operator).update(CANNOT_DELETE[case])
    operator.run(300)
    [(_, note)] = notices(operator)
    assert "PodDisruptionBudget web" in note
    assert "delete" not in note


def test_without_a_deadline_a_blocked_pod_hears_nothing():
    operator = blocked(deadline=None)
    operator.run(300)
    assert notices(operator) == []


def test_a_blocked_pod_hears_that_the_deadline_is_removed():
    operator = blocked()
    operator.run(60)
    change(operator, deadline=None)
    operator.run(60)
    assert withdrawn(operator) == sorted(operator.server.pods)


@pytest.mark.parametrize(
    ("deletes", "ending"),
    [(True, "a drain, which can delete it at 2026-01-01T22:00:00Z"), (False, "holds up a drain")],
)
def test_explain_names_the_budget_in_its_first_line(deletes, ending):
    deadline = times.parse("2026-01-01T22:00:00Z")
    text = explain(drain_deadlines.blocked_notice("fans", deadline, "", "web", deletes=deletes))
    assert text.splitlines()[0].endswith(ending)
    assert "PodDisruptionBudget web" in text.splitlines()[0]
