"""``dra drain`` and ``dra repair start`` ask before an eviction loses work."""

import contextlib

import pytest

from dra_cli.commands.drain import drain, setup
from dra_core.control.maintenance import TAINT_KEY
from dra_core.repair import device_repair, repair_policy
from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.objects.builders import device
from dra_testing.operator.drain_commands import DRIVER, item
from dra_testing.programs.command_line import dra

COMMANDS = ["drain b0", "drain b0 --no-evict --deadline=1h", "repair start b0"]


def add_policy(lab, **spec):
    spec = {"when": {"unhealthy": True}, "repair": {"template": "reset"}, **spec}
    body = {**repair_policy.KIND, "metadata": {"name": "p"}, "spec": spec}
    lab.api.ok("POST", repair_policy.PATH, body)


def has_begun(lab):
    return bool(lab.devices() or lab.api.ok("GET", device_repair.PATH)["items"])


def job(lab, retries):
    pod_spec = {"restartPolicy": "Never", "containers": [{"name": "app", "image": "app"}]}
    body = {"metadata": {"name": "owner"}}
    body["spec"] = {"backoffLimit": retries, "template": {"spec": pod_spec}}
    stored = lab.api.ok("POST", "/apis/batch/v1/namespaces/default/jobs", body)
    return {"owner": ("batch/v1", "Job", stored["metadata"]["uid"])}


def pod_lists(proxy):
    return sum(call.path.partition("?")[0] == "/api/v1/pods" for call in proxy.calls)


def volume(**empty_dir):
    return {"volumes": [{"name": "data", "emptyDir": empty_dir}]}


LOSSES = {
    "no controller": lambda _: {"owner": None},
    "a Job without retries": lambda lab: job(lab, retries=0),
    "a TFJob": lambda _: {"owner": ("kubeflow.org/v1", "TFJob", "u"), "restartPolicy": "Never"},
    "a Job of Volcano": lambda _: {
        "owner": ("batch.volcano.sh/v1alpha1", "Job", "u"),
        "restartPolicy": "Never",
    },
    "an emptyDir on disk": lambda _: volume(sizeLimit="1Gi"),
}
HARMLESS = {
    "a ReplicaSet": lambda _: {},
    "a Job with retries": lambda lab: job(lab, retries=1) | {"restartPolicy": "Never"},
    "a TFJob that restarts": lambda _: {
        "owner": ("kubeflow.org/v1", "TFJob", "u"),
        "restartPolicy": "OnFailure",
    },
    "an emptyDir in memory": lambda _: volume(medium="Memory"),
}


@pytest.mark.slow(keep=3)
@pytest.mark.parametrize("loss", LOSSES)
@pytest.mark.parametrize("command", COMMANDS)
def test_a_script_needs_yes_to_lose_work(lab, command, loss):
    add_policy(lab)
    lab.add_pod("work", "b0-r0", **LOSSES[loss](lab))
    lab.add_pod("neighbour", "b1", owner=None)
    done = lab.dra(command)
    assert done.status == 1
    assert not has_begun(lab)
    assert "default/work\ndra: nothing was changed; to go ahead, add --yes" in done.err
    assert "neighbour" not in done.err
    lab.run(f"{command} --yes")
    assert has_begun(lab)


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("pod", HARMLESS)
@pytest.mark.parametrize("command", COMMANDS)
def test_a_pod_that_loses_nothing_needs_no_yes(lab, command, pod):
    add_policy(lab)
    lab.add_pod("work", "b0-r0", **HARMLESS[pod](lab))
    lab.add_pod("neighbour", "b1", owner=None)
    lab.run(command)
    assert has_begun(lab)


@pytest.mark.parametrize(("answer", "begins"), [("n", False), ("y", True)])
@pytest.mark.parametrize("command", ["drain b0", "repair start b0"])
def test_a_terminal_is_asked(lab, monkeypatch, command, answer, begins):
    monkeypatch.setattr(setup, "is_interactive", lambda: True)
    add_policy(lab)
    lab.add_pod("work", "b0", **volume())
    dra(*command.split(), f"--kubeconfig={lab.kubeconfig}", stdin=f"{answer}\n")
    assert has_begun(lab) == begins


@pytest.mark.parametrize(
    ("earlier", "command", "status"),
    [
        pytest.param("", "cordon b0", 0, id="a cordon"),
        pytest.param("", "drain b0 --no-evict", 0, id="waiting"),
        pytest.param("drain b0 --yes", "drain b0", 0, id="following"),
        pytest.param(f"{COMMANDS[1]} --yes", COMMANDS[1], 0, id="following a deadline"),
        pytest.param(f"{COMMANDS[1]} --yes", "drain b0", 1, id="evicting before the deadline"),
        pytest.param("cordon b0", "drain b0", 1, id="a cordon becomes a drain"),
        pytest.param("cordon b0", COMMANDS[1], 1, id="a cordon gets a deadline"),
    ],
)
def test_only_a_command_that_brings_evictions_asks(lab, earlier, command, status):
    lab.add_pod("work", "b0", owner=None)
    if earlier:
        lab.run(earlier)
    assert lab.dra(command).status == status


@pytest.mark.parametrize(("used", "status"), [("b0", 0), ("b0-r0", 1)])
def test_a_drain_of_0_12_0_asks_only_about_the_regions_that_it_lacks(lab, used, status):
    lab.store("firmware", item("b0"))
    lab.add_pod("work", used, owner=None)
    assert lab.dra("drain b0 --name=firmware").status == status


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize(
    ("key", "commands", "status"),
    [
        pytest.param(TAINT_KEY, ["drain b0"], 0, id="a drain"),
        pytest.param(TAINT_KEY, ["repair start b0"], 0, id="a repair"),
        pytest.param(TAINT_KEY, ["drain b0 --deadline=1h"], 1, id="a deadline"),
        pytest.param(TAINT_KEY, [f"{COMMANDS[1]} --yes", "drain b0"], 1, id="a stored deadline"),
        pytest.param("example.com/hot", ["drain b0"], 1, id="another taint"),
    ],
)
def test_a_pod_that_tolerates_the_drain_is_lost_only_at_a_deadline(lab, key, commands, status):
    add_policy(lab)
    lab.add_pod("work", "b0", owner=None, tolerated=[{"key": key}])
    statuses = [lab.dra(command).status for command in commands]
    assert statuses[-1] == status


@pytest.mark.parametrize("command", ["drain b0", "repair start b0"])
def test_a_toleration_without_a_value_does_not_keep_its_pod(lab, command):
    """The default operator is Equal, and the taint's value is the name of the maintenance."""
    add_policy(lab)
    lab.add_pod("work", "b0", owner=None, tolerated=[{"key": TAINT_KEY, "operator": "Equal"}])
    assert lab.dra(command).status == 1
    assert not has_begun(lab)
    assert "evicted pod" in lab.run("drain b0 --dry-run=client").out


@pytest.mark.parametrize(
    ("flags", "is_lost"), [("", False), ("--deadline=1h", True), ("--deadline=1h --no-evict", True)]
)
def test_the_preview_loses_the_work_of_a_tolerant_pod_only_at_a_deadline(lab, flags, is_lost):
    lab.add_pod("work", "b0", tolerated=[{"key": TAINT_KEY}], **volume(), **job(lab, retries=0))
    preview = lab.run(f"drain b0 --dry-run=client {flags}").out
    assert ("emptyDir" in preview) == is_lost
    assert ("would fail for good" in preview) == is_lost


def test_the_preview_lists_the_pods_once_for_its_losses_and_once_for_its_forecast(lab, tmp_path):
    lab.add_pod("work", "b0", **volume())
    with contextlib.closing(FaultProxy(lab.kubeconfig, tmp_path)) as proxy:
        lab.kubeconfig = proxy.kubeconfig
        lab.run("cordon b0 --dry-run=client")
        for_cordon = pod_lists(proxy)
        lab.run("drain b0 --dry-run=client")
        assert pod_lists(proxy) - for_cordon == for_cordon + 1


def test_a_policy_that_lets_pods_finish_needs_no_yes(lab):
    add_policy(lab, drain={"evict": False})
    lab.add_pod("work", "b0", owner=None)
    lab.run("repair start b0")
    assert has_begun(lab)


@pytest.mark.parametrize(
    "command", ["drain GPU-A", "repair start gpu", "repair start 0000:3b:00.0 --node=n1"]
)
def test_the_pod_of_another_driver_on_the_card_counts(lab, command):
    address = {"resource.kubernetes.io/pciBusID": "0000:3b:00.0"}
    lab.publish(device("gpu", address | {"uuid": "GPU-A"}))
    lab.publish(device("render", address), driver="host.dragoman.internal")
    add_policy(lab, devices=[{"driver": DRIVER}])
    lab.add_pod("work", "render", driver="host.dragoman.internal", owner=None)
    done = lab.dra(command)
    assert done.status == 1
    assert "no controller recreates these pods: default/work" in done.err


@pytest.mark.parametrize("resource", ["/pods", "/jobs"])
@pytest.mark.parametrize(("used", "status"), [("b0", 1), ("b1", 0)])
def test_what_cannot_be_read_needs_yes_if_the_device_is_in_use(
    lab, tmp_path, resource, used, status
):
    lab.add_pod("work", used, **job(lab, retries=5))
    with contextlib.closing(FaultProxy(lab.kubeconfig, tmp_path)) as proxy:
        proxy.add(lambda call: resource in call.path, status=403)
        lab.kubeconfig = proxy.kubeconfig
        done = lab.dra("drain b0")
    assert done.status == status
    assert ("cannot tell" in done.err) == bool(status)


def test_the_preview_names_the_data_that_would_be_lost(lab):
    lab.add_pod("work", "b0", **volume())
    assert "emptyDir: default/work" in lab.run("drain b0 --dry-run=client").out


def test_a_timeout_of_zero_is_no_limit(lab, monkeypatch):
    timeouts = []
    monkeypatch.setattr(drain, "follow", lambda _client, _parts, limit: timeouts.append(limit) or 0)
    add_policy(lab)
    lab.run("drain b0 --timeout=0", "repair start b1 --timeout=0")
    assert timeouts == [None]


def test_a_deadline_of_zero_is_refused(lab):
    assert lab.dra("drain b0 --deadline=0").status == 2
    assert not has_begun(lab)


def test_the_preview_warns_of_a_run_that_may_fail(lab):
    lab.add_pod("worker", "b0-r0", **LOSSES["a TFJob"](lab))
    assert (
        "may fail the whole run for good: default/worker"
        in lab.run("drain b0 --dry-run=client").out
    )
