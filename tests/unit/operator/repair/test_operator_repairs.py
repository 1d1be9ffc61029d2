"""DeviceRepairPolicies on a cluster in memory: single stories, and random histories."""

import json
import random
from unittest.mock import Mock

import pytest

from dra_core.errors import ApiForbidden, ApiUnavailable, InvalidValue
from dra_core.repair.repair_policy import LABEL, Spec
from dra_testing.plugins.soak import cases
from dra_testing.repair.repair_simulation import KEY, SPEC, World

GPU = "gpu-0-0"


def repaired_by_pod(world):
    """The repair lifts the taints of the card."""

    def job(name):
        if "-fix-" in name:
            variables = {
                v["name"]: v["value"] for v in world.jobs[name]["spec"]["containers"][0]["env"]
            }
            for device in variables["REPAIR_DEVICES"].split():
                world.tainted.pop(device, None)
        return "Succeeded"

    return job


def message(world):
    return world.status["repairs"][0]["message"]


def reasons(world):
    return [call.args[2] for call in world.events.record.call_args_list]


def notes(world):
    return [call.args[3] for call in world.events.record.call_args_list]


def test_each_event_says_what_the_repair_does():
    world = World(2)
    world.fail(GPU)
    world.run(20, repaired_by_pod(world))

    card = notes(world)[0].split()[1]
    assert card.endswith(f"/{GPU}")
    assert notes(world) == [
        f"Draining {card} because of taint {KEY}=79:NoSchedule",
        f"Running the repair pod for {card}",
        f"Running the test pod for {card}",
        f"Device {card} is back in service",
    ]


def test_events_say_why_a_repair_is_repeated_and_why_it_fails():
    world = World(2, attempts=2)
    world.fail(GPU)
    world.run(20, lambda _: "Failed")

    _, _, second_drain, _, failure = notes(world)
    assert f"{GPU} in attempt 2: pod " in second_drain
    assert failure.endswith(f"{GPU} failed in attempt 2: {message(world)}")


def test_a_card_is_drained_repaired_tested_and_returned():
    world = World(2)
    for device in world.devices:
        world.schedule(device)
    world.fail(GPU)
    world.run(1)
    assert not world.phases(), "the fault has not lasted long enough"
    world.run(20, repaired_by_pod(world))

    assert world.phases() == {GPU: "Returned"}
    assert world.users.keys() == {"gpu-1-0", "gpu-1-1"}
    assert reasons(world) == ["RepairDraining", "RepairRunning", "RepairTesting", "RepairSucceeded"]
    _, fix, claim, check = world.created
    variables = {item["name"]: item["value"] for item in fix["spec"]["containers"][0]["env"]}
    assert variables["REPAIR_FAULT"] == f"taint {KEY}=79:NoSchedule"
    assert json.loads(variables["REPAIR_ATTRIBUTES"]) == {"card": "gpu-0", "part": 0}
    assert "resourceClaims" not in fix["spec"]
    assert check["spec"]["resourceClaims"][0]["resourceClaimName"] == claim["metadata"]["name"]
    assert 'repairs_finished_total{result="returned"} 1.0' in world.metrics.text()
    assert not world.violations


@pytest.mark.parametrize("stored", [False, True])
def test_any_message_of_a_driver_is_safe_in_a_variable(stored):
    world, text = World(1), "bus\0\x1b\nlost $(HOME) \U0001f525\0"
    world.users[GPU] = text
    while not world.phases():
        world.run(1)
    if stored:  # by an earlier release
        world.status["repairs"][0]["fault"] = f"Unhealthy: {text}"
        world.restart()
    world.run(20)
    variables = world.created[1]["spec"]["containers"][0]["env"]
    assert {"name": "REPAIR_FAULT", "value": "Unhealthy: bus lost $$(HOME) \U0001f525"} in variables


def test_it_stays_out_without_a_loop_while_the_taint_remains_or_the_slice_is_missing():
    world = World(1)
    world.fail(GPU)
    world.run(200)
    assert (
        message(world)
        == f"stays out while it has the taint {KEY}=79:NoSchedule, from ResourceSlice s"
    )
    assert len(world.created) == 4
    world.published = False
    world.run(10)
    assert message(world) == "stays out until the driver publishes the device"
    world.published, world.tainted = True, {}
    world.run(10)
    assert world.phases() == {GPU: "Returned"}


@pytest.mark.variation
@pytest.mark.parametrize(
    ("job", "why"),
    [
        (lambda name: "Failed" if "-test-" in name else "Succeeded", "-test-3 failed: exit code 1"),
        (lambda _: "Failed", "-fix-3 failed"),
        (lambda _: None, "-fix-3 did not end within 20 s"),
    ],
)
def test_it_gives_up_after_its_attempts_until_the_device_is_returned_by_hand(job, why):
    world = World(2, attempts=3)
    world.fail(GPU)
    world.run(5, job)
    world.fail("gpu-1-0")
    world.run(150, job)
    assert world.phases() == {GPU: "Failed"}
    assert why in message(world)
    assert f"dra uncordon --name {min(world.drains)}" in message(world)
    assert (world.status["phase"], world.status["waiting"]) == ("Braking", 1)

    world.drains.clear()
    del world.tainted[GPU]
    world.run(6, job)
    assert world.phases().keys() == {"gpu-1-0"}
    assert "RepairCancelled" in reasons(world)


@pytest.mark.parametrize(("pause", "phase"), [(10, "Failed"), (70, "Returned")])
def test_a_fault_that_comes_back_soon_keeps_the_card_out(pause, phase):
    world = World(1, relapseWindow="1m")
    world.fail(GPU)
    world.run(20 + pause, repaired_by_pod(world))
    world.restart()
    world.fail("gpu-0-1")
    world.run(20, repaired_by_pod(world))
    assert world.phases() == {"gpu-0-1": phase}
    assert ("the fault came back" in message(world)) == (phase == "Failed")


def test_a_fault_known_from_a_pod_needs_a_repair_or_a_test_to_end():
    world = World(1, repair=None, test=None)
    world.users[GPU] = True
    world.run(20)
    assert world.phases() == {GPU: "Failed"}
    assert "no repair and no test" in message(world)


def test_an_unused_device_is_not_repaired_before_it_is_tainted():
    world = World(1)
    world.fail(GPU)
    for _ in range(15):
        world.seconds += 1
        for item in world.drains.values():
            item["status"] = {"observedGeneration": 1, "phase": "Pending", "message": "tainting"}
        world.sync()
        world.step()
    assert (world.phases(), message(world), world.jobs) == ({GPU: "Draining"}, "tainting", {})


def test_pods_may_finish_and_the_maintenance_has_the_deadline():
    world = World(1, drain={"evict": False, "deadline": "1h"})
    world.users[GPU] = True
    world.run(30)
    assert world.phases() == {GPU: "Draining"}
    assert world.created[0]["spec"]["deadline"] == "2026-01-01T01:00:03Z"


def test_only_selected_devices_and_listed_values_count():
    when = {"taints": [{"key": KEY, "values": ["48"]}, {"key": KEY, "values": ["79"]}], "for": "0s"}
    selector = {"expression": "device.attributes['gpu.example.com'].part == 0"}
    world = World(4, when=when, devices=[selector], maxUnavailable="100%")
    for device, value in [(GPU, "48"), ("gpu-1-0", "79"), ("gpu-2-0", "13"), ("gpu-3-1", "79")]:
        world.fail(device, value)
    world.users["gpu-3-0"] = True
    world.run(3)
    assert world.phases().keys() == {GPU, "gpu-1-0"}


def test_a_dry_run_and_a_missing_template_change_nothing():
    world = World(2, dryRun=True)
    world.fail(GPU)
    world.fail("gpu-1-0")
    world.run(10)
    assert world.status["phase"] == "DryRun"
    assert "gpu-0-0: would be drained with 1 other device: taint" in world.status["details"][0]
    assert "gpu-1-0: held back by maxUnavailable" in world.status["details"][1]

    world.templates.remove("check")
    world.change(dryRun=False)
    world.run(10)
    assert world.status["phase"] == "Refused"
    assert "spec.test.template: there is no PodTemplate 'check'" in world.status["message"]
    assert not world.created
    world.templates.add("check")
    world.run(15)
    assert world.created


def test_a_test_that_is_added_later_is_passed_before_the_return():
    world = World(1, test=None)
    world.fail(GPU)
    world.run(20)
    world.change(test=SPEC["test"])
    world.tainted.clear()
    world.run(20)
    assert (world.phases(), world.violations) == ({GPU: "Returned"}, [])


def test_a_card_under_somebody_elses_maintenance_is_left_alone():
    world = World(1)
    device = {"driver": "gpu.example.com", "pool": "node", "device": "gpu-0-1"}
    world.drains["firmware"] = {"metadata": {}, "spec": {"devices": [device]}}
    world.fail(GPU)
    world.run(10)
    assert "left alone, since DeviceMaintenance firmware has it" in world.status["message"]
    assert not world.created


def test_of_two_policies_that_notice_a_fault_together_only_one_repairs():
    world = World(1)
    world.fail(GPU)
    while not world.phases():
        world.run(1)
    device = {"driver": "gpu.example.com", "pool": "node", "device": "gpu-0-1"}
    metadata = {"labels": {LABEL: "other"}}
    world.drains["repair-other"] = {"metadata": metadata, "spec": {"devices": [device]}}
    world.run(10)
    assert not world.created
    assert "left alone, since DeviceMaintenance repair-other has it" in world.status["message"]
    assert "another DeviceMaintenance" in world.events.record.call_args.args[3]


def test_a_new_policy_counts_the_devices_that_an_earlier_one_left_out_without_a_record():
    world = World(2)
    world.fail(GPU)
    world.run(10, lambda _: None)
    del world.policy["status"]
    world.records.clear()
    world.restart()
    world.fail("gpu-1-0")
    world.run(10)
    assert world.most_out == 1
    assert "it allows 1 card out of service, and counts 1" in world.status["message"]
    assert f"dra uncordon --name {min(world.drains)}" in " ".join(world.status["details"])
    world.drains.clear()
    world.run(10)
    assert world.phases()


def test_after_a_return_by_hand_no_repair_begins_beside_the_pod_of_the_last():
    world = World(1)
    world.fail(GPU)
    world.run(10, lambda _: None)
    ((name, pod),) = world.jobs.items()
    world.drains.clear()
    world.rules.clear()
    for _ in range(10):  # the pod takes its time to end
        world.seconds += 1
        world.sync()
        world.step()
    assert not world.drains
    assert name in message(world)
    assert "deletionTimestamp" in pod["metadata"]
    world.run(5)
    assert world.drains


@pytest.mark.parametrize(
    ("call", "error"),
    [("create_pod", ApiUnavailable), ("slices", ApiForbidden), ("maintenances", ApiUnavailable)],
)
def test_a_request_that_keeps_failing_is_named_in_the_status(call, error):
    world = World(1)
    setattr(world, call, Mock(side_effect=error("no webhook")))
    world.fail(GPU)
    world.run(5)
    assert "RepairRefused" not in reasons(world), "it may be a short outage"
    world.run(15)
    assert world.status["phase"] == "Refused"
    assert "no webhook" in world.status["message"]
    delattr(world, call)
    world.run(30, repaired_by_pod(world))
    assert (world.phases(), world.violations) == ({GPU: "Returned"}, [])


@pytest.mark.parametrize(
    ("spec", "text"),
    [
        ({"test": SPEC["test"] | {"deviceClassName": "gpus"}}, "there is no DeviceClass 'gpus'"),
        ({"devices": [{"driver": "gpu.exmaple.com"}]}, "no published device matches spec.devices"),
        ({"together": {"attributes": ["crad"]}}, "no device has the attribute crad"),
    ],
)
def test_a_name_that_matches_nothing_is_reported_before_a_device_fails(spec, text):
    world = World(1, **spec)
    world.run(2)
    assert text in world.status["message"]


def test_a_repair_that_is_given_up_says_why_its_pod_never_started():
    world = World(1, attempts=1)
    world.fail(GPU)
    world.run(10, lambda _: None)
    (pod,) = world.jobs.values()
    waiting = {"state": {"waiting": {"reason": "ImagePullBackOff"}}}
    pod["status"] = {"phase": "Pending", "containerStatuses": [waiting]}
    world.run(40)
    assert "did not end within 20 s; it was pending: ImagePullBackOff" in message(world)


@pytest.mark.parametrize(
    ("limit", "total", "allowed"),
    [(3, 8, 3), ("25%", 9, 2), ("1%", 8, 1), ("0%", 8, 0), (0, 8, 0), ("50%", 1000, 100)],
)
def test_the_limit_of_the_brake(limit, total, allowed):
    data = {"metadata": {}, "spec": SPEC | {"maxUnavailable": limit}}
    assert Spec.read(data).limit(total) == allowed


@pytest.mark.parametrize(
    ("spec", "text"),
    [
        ({"tset": {}}, "spec.tset is not a known field; use one of: when, "),
        ({"test": None}, "spec.test is empty"),
        ({"devices": [{"nodeName": "a"}]}, r"spec.devices\[0\].nodeName is not a known field"),
        ({"when": {"taints": [{"key": "a", "value": "b"}]}}, r"taints\[0\].value is not a known"),
        ({"when": {"unhealthy": False}}, "names no fault"),
        ({"when": {"taints": [{"key": "dragoman.internal/maintenance"}]}}, "is no fault"),
        ({"maxUnavailable": "120%"}, "'120%' is not a number, or 0% to 100%"),
        ({"relapseWindow": "1d"}, "spec.relapseWindow: '1d' is not a duration"),
        ({"repair": {"template": "a", "timeout": "0s"}}, "timeout is zero"),
    ],
)
def test_a_mistake_is_named(spec, text):
    with pytest.raises(InvalidValue, match=text):
        Spec.read({"metadata": {}, "spec": SPEC | spec})


def test_a_null_that_kubectl_apply_has_dropped_is_named():
    def read(applied):
        annotations = {"kubectl.kubernetes.io/last-applied-configuration": applied}
        return Spec.read({"metadata": {"annotations": annotations}, "spec": SPEC})

    with pytest.raises(InvalidValue, match=r"spec.devices\[1\].node was null"):
        read('{"spec": {"devices": [{"pool": "a"}, {"node": null}]}}')
    assert read('{"metadata": {"labels": null}, "status": null}') == read("no JSON") == read("[]")


@pytest.mark.variation
@pytest.mark.soak
def test_random_histories_keep_the_brake_the_test_and_the_drain():
    finished = 0
    for seed in range(cases(12, 25)):
        world, limit = history(random.Random(seed))
        assert not world.violations, seed
        assert world.most_out <= limit, seed

        world.faults, world.published = [], True
        world.change(maxUnavailable=5)
        for _ in range(4):
            world.tainted.clear()
            world.run(15)
        while any(map(is_postponed_or_running, world.status["repairs"])):
            assert world.seconds < 900, seed
            world.run(15)
        assert len(world.drains) == world.status["failed"], seed
        assert not world.violations, seed
        finished += len(world.returned)
    assert finished > 20


def is_postponed_or_running(repair):
    return "retryAt" in repair or repair["phase"] not in ("Returned", "Failed")


def history(rng):  # noqa: C901 - one case for each thing that can happen
    limit = rng.randint(1, 3)
    world = World(5, maxUnavailable=limit, relapseWindow="20s", massFaultShare="100%")
    for _ in range(150):
        world.seconds += rng.choice([0, 1, 1, 3])
        device, job = rng.choice(world.devices), rng.choice([None, *world.jobs])
        match rng.randrange(12):
            case 0:
                world.fail(device)
            case 1:
                world.tainted = {d: t for d, t in world.tainted.items() if rng.random() < 0.3}
            case 2 | 3:
                world.schedule(device)
            case 4 if device in world.users:
                world.users[device] = not world.users[device]
            case 5:
                world.faults = [""] * rng.randrange(8) + [rng.choice(["refused", "lost", "crash"])]
            case 6:
                world.restart()
            case 7 if rng.random() < 0.3:
                world.published = not world.published or rng.random() < 0.3
            case 8 if job and rng.random() < 0.2:
                world.jobs[job]["metadata"]["deletionTimestamp"] = "now"
        if job:
            world.end_job(job, rng.choice([None, "Succeeded", "Succeeded", "Succeeded", "Failed"]))
        for part in (lambda: world.drain(evict=rng.random() < 0.6), world.collect, world.sync):
            if rng.random() < 0.6:
                part()
        world.step()
    return world, limit
