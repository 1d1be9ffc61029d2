"""DeviceRepairPolicies on a cluster in memory: single stories, and random histories."""

import json
import random
from unittest.mock import Mock

import pytest

from dra_core.errors import ApiForbidden, ApiUnavailable, InvalidValue
from dra_core.repair.repair_policy import LABEL, Spec
from dra_core.wire.pods import containers_of
from dra_testing.plugins.soak import cases
from dra_testing.repair.repair_simulation import KEY, SPEC, RepairSimulation

GPU = "gpu-0-0"


def repaired_by_pod(cluster):
    """The repair lifts the taints of the card."""

    def job(name):
        if "-fix-" in name:
            variables = {
                v["name"]: v["value"] for v in cluster.jobs[name]["spec"]["containers"][0]["env"]
            }
            for device in variables["REPAIR_DEVICES"].split():
                cluster.tainted.pop(device, None)
        return "Succeeded"

    return job


def message(cluster):
    return cluster.status["repairs"][0]["message"]


def reasons(cluster):
    return [call.args[2] for call in cluster.events.record.call_args_list]


def notes(cluster):
    return [call.args[3] for call in cluster.events.record.call_args_list]


def test_each_event_says_what_the_repair_does():
    cluster = RepairSimulation(2)
    cluster.fail(GPU)
    cluster.run(20, repaired_by_pod(cluster))

    card = notes(cluster)[0].split()[1]
    assert card.endswith(f"/{GPU}")
    assert notes(cluster) == [
        f"Draining {card} because of taint {KEY}=79:NoSchedule",
        f"Running the repair pod for {card}",
        f"Running the test pod for {card}",
        f"Device {card} is back in service",
    ]


def test_events_say_why_a_repair_is_repeated_and_why_it_fails():
    cluster = RepairSimulation(2, attempts=2)
    cluster.fail(GPU)
    cluster.run(20, lambda _: "Failed")

    _, _, second_drain, _, failure = notes(cluster)
    assert f"{GPU} in attempt 2: pod " in second_drain
    assert failure.endswith(f"{GPU} failed in attempt 2: {message(cluster)}")


def test_a_card_is_drained_repaired_tested_and_returned():
    cluster = RepairSimulation(2)
    for device in cluster.devices:
        cluster.schedule(device)
    cluster.fail(GPU)
    cluster.run(1)
    assert not cluster.phases(), "the fault has not lasted long enough"
    cluster.run(20, repaired_by_pod(cluster))

    assert cluster.phases() == {GPU: "Returned"}
    assert cluster.users.keys() == {"gpu-1-0", "gpu-1-1"}
    assert reasons(cluster) == [
        "RepairDraining",
        "RepairRunning",
        "RepairTesting",
        "RepairSucceeded",
    ]
    _, fix, claim, check = cluster.created
    variables = {item["name"]: item["value"] for item in fix["spec"]["containers"][0]["env"]}
    assert variables["REPAIR_FAULT"] == f"taint {KEY}=79:NoSchedule"
    assert json.loads(variables["REPAIR_ATTRIBUTES"]) == {"card": "gpu-0", "part": 0}
    assert "resourceClaims" not in fix["spec"]
    assert check["spec"]["resourceClaims"][0]["resourceClaimName"] == claim["metadata"]["name"]
    assert 'repairs_finished_total{result="returned"} 1.0' in cluster.metrics.text()
    assert not cluster.violations


@pytest.mark.parametrize("stored", [False, True])
def test_any_message_of_a_driver_is_safe_in_a_variable(stored):
    cluster, text = RepairSimulation(1), "bus\0\x1b\nlost $(HOME) \U0001f525\0"
    cluster.users[GPU] = text
    while not cluster.phases():
        cluster.run(1)
    if stored:  # by an earlier release
        cluster.status["repairs"][0]["fault"] = f"Unhealthy: {text}"
        cluster.restart()
    cluster.run(20)
    variables = cluster.created[1]["spec"]["containers"][0]["env"]
    assert {"name": "REPAIR_FAULT", "value": "Unhealthy: bus lost $$(HOME) \U0001f525"} in variables


@pytest.mark.parametrize("chosen", [None, "File", "FallbackToLogsOnError"])
def test_only_the_template_decides_whether_a_log_becomes_the_message(chosen):
    def template(name):
        container = {"name": name}
        if chosen:
            container["terminationMessagePolicy"] = chosen
        first = container | {"name": "first"}
        return {"spec": {"initContainers": [first], "containers": [container]}}

    cluster = RepairSimulation(1)
    cluster.template = template
    cluster.fail(GPU)
    cluster.run(20, repaired_by_pod(cluster))

    _, reset, _, test = cluster.created
    containers = [*containers_of(reset), *containers_of(test)]
    assert [item.get("terminationMessagePolicy") for item in containers] == [chosen] * 4


def test_it_stays_out_without_a_loop_while_the_taint_remains_or_the_slice_is_missing():
    cluster = RepairSimulation(1)
    cluster.fail(GPU)
    cluster.run(200)
    assert (
        message(cluster)
        == f"stays out while it has the taint {KEY}=79:NoSchedule, from ResourceSlice s"
    )
    assert len(cluster.created) == 4
    cluster.published = False
    cluster.run(10)
    assert message(cluster) == "stays out until the driver publishes the device"
    cluster.published, cluster.tainted = True, {}
    cluster.run(10)
    assert cluster.phases() == {GPU: "Returned"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("job", "why"),
    [
        (lambda name: "Failed" if "-test-" in name else "Succeeded", "-test-3 failed: exit code 1"),
        (lambda _: "Failed", "-fix-3 failed"),
        (lambda _: None, "-fix-3 did not end within 20 s"),
    ],
)
def test_it_gives_up_after_its_attempts_until_the_device_is_returned_by_hand(job, why):
    cluster = RepairSimulation(2, attempts=3)
    cluster.fail(GPU)
    cluster.run(5, job)
    cluster.fail("gpu-1-0")
    cluster.run(150, job)
    assert cluster.phases() == {GPU: "Failed"}
    assert why in message(cluster)
    assert f"dra uncordon --name {min(cluster.drains)}" in message(cluster)
    assert (cluster.status["phase"], cluster.status["waiting"]) == ("Braking", 1)

    cluster.drains.clear()
    del cluster.tainted[GPU]
    cluster.run(6, job)
    assert cluster.phases().keys() == {"gpu-1-0"}
    assert "RepairCancelled" in reasons(cluster)


@pytest.mark.parametrize(("pause", "phase"), [(10, "Failed"), (70, "Returned")])
def test_a_fault_that_comes_back_soon_keeps_the_card_out(pause, phase):
    cluster = RepairSimulation(1, relapseWindow="1m")
    cluster.fail(GPU)
    cluster.run(20 + pause, repaired_by_pod(cluster))
    cluster.restart()
    cluster.fail("gpu-0-1")
    cluster.run(20, repaired_by_pod(cluster))
    assert cluster.phases() == {"gpu-0-1": phase}
    assert ("the fault came back" in message(cluster)) == (phase == "Failed")


def test_a_fault_known_from_a_pod_needs_a_repair_or_a_test_to_end():
    cluster = RepairSimulation(1, repair=None, test=None)
    cluster.users[GPU] = True
    cluster.run(20)
    assert cluster.phases() == {GPU: "Failed"}
    assert "no repair and no test" in message(cluster)


def test_an_unused_device_is_not_repaired_before_it_is_tainted():
    cluster = RepairSimulation(1)
    cluster.fail(GPU)
    for _ in range(15):
        cluster.seconds += 1
        for item in cluster.drains.values():
            item["status"] = {"observedGeneration": 1, "phase": "Pending", "message": "tainting"}
        cluster.sync()
        cluster.step()
    assert (cluster.phases(), message(cluster), cluster.jobs) == ({GPU: "Draining"}, "tainting", {})


def test_pods_may_finish_and_the_maintenance_has_the_deadline():
    cluster = RepairSimulation(1, drain={"evict": False, "deadline": "1h"})
    cluster.users[GPU] = True
    cluster.run(30)
    assert cluster.phases() == {GPU: "Draining"}
    assert cluster.created[0]["spec"]["deadline"] == "2026-01-01T01:00:03Z"


def test_only_selected_devices_and_listed_values_count():
    when = {"taints": [{"key": KEY, "values": ["48"]}, {"key": KEY, "values": ["79"]}], "for": "0s"}
    selector = {"expression": "device.attributes['gpu.example.com'].part == 0"}
    cluster = RepairSimulation(4, when=when, devices=[selector], maxUnavailable="100%")
    for device, value in [(GPU, "48"), ("gpu-1-0", "79"), ("gpu-2-0", "13"), ("gpu-3-1", "79")]:
        cluster.fail(device, value)
    cluster.users["gpu-3-0"] = True
    cluster.run(3)
    assert cluster.phases().keys() == {GPU, "gpu-1-0"}


def test_a_dry_run_and_a_missing_template_change_nothing():
    cluster = RepairSimulation(2, dryRun=True)
    cluster.fail(GPU)
    cluster.fail("gpu-1-0")
    cluster.run(10)
    assert cluster.status["phase"] == "DryRun"
    assert "gpu-0-0: would be drained with 1 other device: taint" in cluster.status["details"][0]
    assert "gpu-1-0: held back by maxUnavailable" in cluster.status["details"][1]

    cluster.templates.remove("check")
    cluster.change(dryRun=False)
    cluster.run(10)
    assert cluster.status["phase"] == "Refused"
    assert "spec.test.template: there is no PodTemplate 'check'" in cluster.status["message"]
    assert not cluster.created
    cluster.templates.add("check")
    cluster.run(15)
    assert cluster.created


def test_a_test_that_is_added_later_is_passed_before_the_return():
    cluster = RepairSimulation(1, test=None)
    cluster.fail(GPU)
    cluster.run(20)
    cluster.change(test=SPEC["test"])
    cluster.tainted.clear()
    cluster.run(20)
    assert (cluster.phases(), cluster.violations) == ({GPU: "Returned"}, [])


def test_a_card_under_somebody_elses_maintenance_is_left_alone():
    cluster = RepairSimulation(1)
    device = {"driver": "gpu.example.com", "pool": "node", "device": "gpu-0-1"}
    cluster.drains["firmware"] = {"metadata": {}, "spec": {"devices": [device]}}
    cluster.fail(GPU)
    cluster.run(10)
    assert "left alone, since DeviceMaintenance firmware has it" in cluster.status["message"]
    assert not cluster.created


def test_of_two_policies_that_notice_a_fault_together_only_one_repairs():
    cluster = RepairSimulation(1)
    cluster.fail(GPU)
    while not cluster.phases():
        cluster.run(1)
    device = {"driver": "gpu.example.com", "pool": "node", "device": "gpu-0-1"}
    metadata = {"labels": {LABEL: "other"}}
    cluster.drains["repair-other"] = {"metadata": metadata, "spec": {"devices": [device]}}
    cluster.run(10)
    assert not cluster.created
    assert "left alone, since DeviceMaintenance repair-other has it" in cluster.status["message"]
    assert "another DeviceMaintenance" in cluster.events.record.call_args.args[3]


def test_a_new_policy_counts_the_devices_that_an_earlier_one_left_out_without_a_record():
    cluster = RepairSimulation(2)
    cluster.fail(GPU)
    cluster.run(10, lambda _: None)
    del cluster.policy["status"]
    cluster.records.clear()
    cluster.restart()
    cluster.fail("gpu-1-0")
    cluster.run(10)
    assert cluster.most_out == 1
    assert "it allows 1 card out of service, and counts 1" in cluster.status["message"]
    assert f"dra uncordon --name {min(cluster.drains)}" in " ".join(cluster.status["details"])
    cluster.drains.clear()
    cluster.run(10)
    assert cluster.phases()


def test_after_a_return_by_hand_no_repair_begins_beside_the_pod_of_the_last():
    cluster = RepairSimulation(1)
    cluster.fail(GPU)
    cluster.run(10, lambda _: None)
    ((name, pod),) = cluster.jobs.items()
    cluster.drains.clear()
    cluster.rules.clear()
    for _ in range(10):  # the pod takes its time to end
        cluster.seconds += 1
        cluster.sync()
        cluster.step()
    assert not cluster.drains
    assert name in message(cluster)
    assert "deletionTimestamp" in pod["metadata"]
    cluster.run(5)
    assert cluster.drains


@pytest.mark.parametrize(
    ("call", "error"),
    [("create_pod", ApiUnavailable), ("slices", ApiForbidden), ("maintenances", ApiUnavailable)],
)
def test_a_request_that_keeps_failing_is_named_in_the_status(call, error):
    cluster = RepairSimulation(1)
    setattr(cluster, call, Mock(side_effect=error("no webhook")))
    cluster.fail(GPU)
    cluster.run(5)
    assert "RepairRefused" not in reasons(cluster), "it may be a short outage"
    cluster.run(15)
    assert cluster.status["phase"] == "Refused"
    assert "no webhook" in cluster.status["message"]
    delattr(cluster, call)
    cluster.run(30, repaired_by_pod(cluster))
    assert (cluster.phases(), cluster.violations) == ({GPU: "Returned"}, [])


@pytest.mark.parametrize(
    ("spec", "text"),
    [
        ({"test": SPEC["test"] | {"deviceClassName": "gpus"}}, "there is no DeviceClass 'gpus'"),
        ({"devices": [{"driver": "gpu.exmaple.com"}]}, "no published device matches spec.devices"),
        ({"together": {"attributes": ["crad"]}}, "no device has the attribute crad"),
    ],
)
def test_a_name_that_matches_nothing_is_reported_before_a_device_fails(spec, text):
    cluster = RepairSimulation(1, **spec)
    cluster.run(2)
    assert text in cluster.status["message"]


def test_a_repair_that_is_given_up_says_why_its_pod_never_started():
    cluster = RepairSimulation(1, attempts=1)
    cluster.fail(GPU)
    cluster.run(10, lambda _: None)
    (pod,) = cluster.jobs.values()
    waiting = {"state": {"waiting": {"reason": "ImagePullBackOff"}}}
    pod["status"] = {"phase": "Pending", "containerStatuses": [waiting]}
    cluster.run(40)
    assert "did not end within 20 s; it was pending: ImagePullBackOff" in message(cluster)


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


@pytest.mark.slow
@pytest.mark.soak
def test_random_histories_keep_the_brake_the_test_and_the_drain():
    finished = 0
    for seed in range(cases(12, 25)):
        cluster, limit = history(random.Random(seed))
        assert not cluster.violations, seed
        assert cluster.most_out <= limit, seed

        cluster.faults, cluster.published = [], True
        cluster.change(maxUnavailable=5)
        for _ in range(4):
            cluster.tainted.clear()
            cluster.run(15)
        while any(map(is_postponed_or_running, cluster.status["repairs"])):
            assert cluster.seconds < 900, seed
            cluster.run(15)
        assert len(cluster.drains) == cluster.status["failed"], seed
        assert not cluster.violations, seed
        finished += len(cluster.returned)
    assert finished > 20


def is_postponed_or_running(repair):
    return "retryAt" in repair or repair["phase"] not in ("Returned", "Failed")


def history(rng):  # noqa: C901 - one case for each thing that can happen
    limit = rng.randint(1, 3)
    cluster = RepairSimulation(5, maxUnavailable=limit, relapseWindow="20s", massFaultShare="100%")
    for _ in range(150):
        cluster.seconds += rng.choice([0, 1, 1, 3])
        device, job = rng.choice(cluster.devices), rng.choice([None, *cluster.jobs])
        match rng.randrange(12):
            case 0:
                cluster.fail(device)
            case 1:
                cluster.tainted = {d: t for d, t in cluster.tainted.items() if rng.random() < 0.3}
            case 2 | 3:
                cluster.schedule(device)
            case 4 if device in cluster.users:
                cluster.users[device] = not cluster.users[device]
            case 5:
                cluster.faults = [""] * rng.randrange(8) + [
                    rng.choice(["refused", "lost", "crash"])
                ]
            case 6:
                cluster.restart()
            case 7 if rng.random() < 0.3:
                cluster.published = not cluster.published or rng.random() < 0.3
            case 8 if job and rng.random() < 0.2:
                cluster.jobs[job]["metadata"]["deletionTimestamp"] = "now"
        if job:
            cluster.end_job(
                job, rng.choice([None, "Succeeded", "Succeeded", "Succeeded", "Failed"])
            )
        for part in (
            lambda: cluster.drain(evict=rng.random() < 0.6),
            cluster.collect,
            cluster.sync,
        ):
            if rng.random() < 0.6:
                part()
        cluster.step()
    return cluster, limit
