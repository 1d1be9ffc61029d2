"""The operator tells apart devices, claims, taints and Events that differ in a single part."""

from dataclasses import replace

import pytest

from dra_core import wire
from dra_core.control.eviction import Cause
from dra_core.control.temporary_taints import TemporaryTaint
from dra_core.errors import ApiNotFound
from dra_core.model.claims import AllocationResult, ClaimReference, Consumer
from dra_core.model.devices import DeviceId
from dra_core.model.objects import Metadata
from dra_core.model.reduced import ClaimInUse, Pod, PodClaim, SliceTaints
from dra_core.model.taints import DeviceTaint, DeviceTaintRule, DeviceTaintSelector, RuleSpec
from dra_core.pools import taints
from dra_core.wire import reduced
from dra_operator.attaching.api_clients import ClaimStatusClient
from dra_operator.attaching.interfaces import CurrentClaim
from dra_operator.cache.cluster import ClusterCache
from dra_operator.eviction.taint_client import TaintClient
from dra_operator.process.events import KubeEventRecorder
from dra_testing.api.recording_client import RecordingClient
from dra_testing.objects.builders import resource_slice
from dra_testing.operator.attaching_simulation import READY, T0, SimulationHarness, device, result

DEVICE = device("gpu-0")
TAINT = DeviceTaint("bad", "NoExecute", "hot")
RULE = DeviceTaintRule(Metadata(name="r", uid="r"), RuleSpec(TAINT, DeviceTaintSelector(*DEVICE)))
SLICE = SliceTaints("s", "s", *DEVICE.pool_id, 1, 1, frozenset({"gpu-0"}), {"gpu-0": (TAINT,)})
CLAIM = ClaimReference("ns", "c", "u")
path = "/apis/resource.k8s.io/v1/{}".format


@pytest.fixture(params=DeviceId._fields)
def neighbour(request):
    return DEVICE._replace(**{request.param: "other"})


@pytest.mark.parametrize("source", [RULE, SLICE], ids=["rule", "slice"])
def test_a_taint_spares_a_namesake_in_another_namespace_on_another_device(neighbour, source):
    cache = ClusterCache(lambda: T0)
    for team, used in ("a", DEVICE), ("b", neighbour):
        results = (AllocationResult("r", *used),)
        cache.update(Pod(team, "p", team, (PodClaim("c"),), node="n1"))
        cache.update(ClaimInUse(team, "c", f"c-{team}", results, (Consumer("pods", "p", team),)))

    assert cache.update(source) == {"a"}
    assert [cache.decide(team).evict_at for team in "ab"] == [T0, None]
    state = cache.state_of(cache.pool(DEVICE.pool_id))
    assert [claim.namespace for claim, _ in state.uses({DEVICE})] == ["a"]


@pytest.mark.parametrize("part", ["key", "value", "effect"])
def test_a_taint_that_was_replaced_in_its_rule_or_slice_evicts_nobody(part):
    def rule(fields):
        return wire.write(replace(RULE, spec=replace(RULE.spec, taint=DeviceTaint(**fields))))

    def published(fields):
        item = resource_slice("fabric", {"name": "gpu-0", "taints": [fields]})
        return item | {"metadata": {"name": "s", "uid": "s"}}

    old = {"key": "bad", "value": "hot", "effect": "NoExecute"}
    (in_slice,) = taints.pool_taints([reduced.resource_slice(published(old))], None, T0)["gpu-0"]
    for source, taint in (rule, taints.rule_taint(RULE, T0)), (published, in_slice):
        for fields in old, old | {part: "NoSchedule"}:
            api = RecordingClient()
            api.answer(source(fields))
            assert TaintClient(api, path).has_taint(Cause("c", DEVICE, taint, 0)) is (fields is old)


def test_the_conditions_of_each_device_have_their_own_field_manager(neighbour):
    api = RecordingClient()
    current = CurrentClaim(ClaimInUse("ns", "c", "u"), "1")
    for written in DEVICE, neighbour, DEVICE:
        ClaimStatusClient(api, path).apply_conditions(written, current, ())
    first, second, third = (request.query["fieldManager"] for request in api.writes)
    assert first == third != second


def test_a_claim_with_another_uid_counts_as_deleted():
    api = RecordingClient()
    api.answer({"metadata": {"namespace": "ns", "name": "c", "uid": "v", "resourceVersion": "1"}})
    with pytest.raises(ApiNotFound, match="a new claim with the same name"):
        ClaimStatusClient(api, path).read(CLAIM)


@pytest.mark.parametrize(
    "change", [{"subject": ClaimReference("ns", "c", "v")}, {"reason": "B"}, {"note": "b"}]
)
def test_an_event_is_left_out_only_if_an_equal_one_was_stored(change):
    api = RecordingClient()
    api.refuse(503)
    recorder = KubeEventRecorder(api, path, "instance", "Attach", lambda: 0)
    event = {"subject": CLAIM, "kind": "Warning", "reason": "A", "note": "a"}
    sent = []
    for fields in event, event, event, event | change:
        recorder.record(**fields)
        sent.append(len(api.writes))
    assert sent == [1, 2, 2, 3]


def test_devices_of_one_name_in_two_pools_are_attached_and_detached_separately():
    harness = SimulationHarness()
    namesake = replace(result("gpu-0"), pool="other")
    first = harness.server.allocate("first", result("gpu-0"))
    second = harness.server.allocate("second", namesake, node="node-2")
    harness.run(10)
    assert harness.server.status(first, DEVICE, READY) == "True"

    harness.server.deallocate(first)
    harness.run(30)
    assert harness.fabric.attached(DEVICE) == []
    assert harness.fabric.attached(namesake.device_id) == [(second, "node-2")]


def test_a_detach_ends_only_the_taint_of_its_own_device(neighbour):
    harness = SimulationHarness()
    first = harness.server.allocate("first", result("gpu-0"))
    harness.server.allocate("second", replace(result("gpu-0"), **neighbour._asdict()))
    harness.run(10)
    for attached in DEVICE, neighbour:
        harness.server.create(TemporaryTaint(attached, T0.replace(year=2027), True))

    harness.server.deallocate(first)
    harness.run(30)
    assert [taint.device for taint in harness.server.rules.values()] == [neighbour]


def test_an_attachment_is_not_handed_to_a_new_claim_with_the_name_of_its_owner():
    harness = SimulationHarness()
    old = harness.server.allocate("claim", result("gpu-0"))
    harness.run(10)
    harness.server.delete_claim(old)
    new = harness.server.allocate("claim", result("gpu-0"))
    harness.restart()
    harness.run(60)
    assert harness.fabric.attached(DEVICE) == [(new, "node-1")]


def test_a_holder_that_was_allocated_anew_turns_no_claim_away():
    harness = SimulationHarness()
    holder = harness.server.allocate("holder", result("gpu-0", share="a"))
    harness.run(10)
    harness.delayed.add(holder)
    harness.server.allocate("holder", result("gpu-0", share="a"), node="node-2")
    harness.server.allocate("other", result("gpu-0", share="b"), node="node-2")
    harness.run(5)
    assert harness.server.rules == {}
