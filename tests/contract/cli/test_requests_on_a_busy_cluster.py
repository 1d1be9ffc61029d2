"""A command lists the cluster's Events once, and asks for small objects of many teams at once."""

import re
from contextlib import closing

import pytest

from dra_cli.commands import doctor
from dra_core.control import drain_deadlines
from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.objects import builders
from dra_testing.objects.small_clusters import event, node, pod_spec, template, workload
from dra_testing.programs.command_line import dra, write
from testcluster import kubeconfig

GROUP = "/apis/resource.k8s.io/v1"
TEAMS = [f"team-{number}" for number in range(6)]
ALL_EVENTS = "/api/v1/events"


def in_namespace(item, namespace):
    item["metadata"]["namespace"] = namespace
    if "involvedObject" in item:
        item["involvedObject"]["namespace"] = namespace
    return item


@pytest.fixture
def proxy(embedded_api, tmp_path, monkeypatch):
    """In each team, the pod "p" waits for a claim that was refused. A pool is incomplete."""
    monkeypatch.setattr(doctor, "_PAUSE", 0)
    host, devices, device_class = node("n1", 1)
    embedded_api.ok("POST", "/api/v1/nodes", host)
    embedded_api.ok("POST", f"{GROUP}/resourceslices", devices)
    embedded_api.ok("POST", f"{GROUP}/deviceclasses", device_class)
    incomplete = builders.resource_slice("n1", builders.device("d"), pool="half", count=2)
    embedded_api.ok("POST", f"{GROUP}/resourceslices", incomplete)
    for team in TEAMS:
        core = f"/api/v1/namespaces/{team}"
        embedded_api.ok("POST", "/api/v1/namespaces", {"metadata": {"name": team}})
        templates = f"{GROUP}/namespaces/{team}/resourceclaimtemplates"
        embedded_api.ok("POST", templates, in_namespace(template(), team))
        embedded_api.ok("POST", f"{core}/pods", builders.pod("p", pod_spec()))
        refusal = event("Pod", "p", "FailedResourceClaimCreation", f"refused in {team}")
        withdrawal = event("Pod", "runs", drain_deadlines.EVENT, drain_deadlines.withdrawal("m"))
        for item in (refusal, withdrawal, event("Pod", "other", "Pulled", "noise")):
            embedded_api.ok("POST", f"{core}/events", in_namespace(item, team) | {"type": "Normal"})
    config = kubeconfig.write(tmp_path / "config", embedded_api.url)
    with closing(FaultProxy(config, tmp_path)) as proxy:
        yield proxy


def ask(proxy, command):
    return dra(*command.split(), f"--kubeconfig={proxy.kubeconfig}")


def lists_of_events(proxy):
    return [call for call in proxy.calls if call.path.endswith("/events")]


#: The number of further lists, each of one namespace.
COMMANDS = {
    "explain team-0/p": 1,
    "explain -A": 0,
    "simulate -n team-0 -f FILE": 0,
    "doctor --min-age=0": 0,
    "snapshot": 0,
}


@pytest.mark.parametrize("command", COMMANDS)
def test_the_events_of_the_cluster_are_listed_once(proxy, tmp_path, command):
    file = write(tmp_path / "app", in_namespace(workload(), "team-0"))

    ask(proxy, command.replace("FILE", str(file)))

    first, *others = lists_of_events(proxy)
    assert first.path == ALL_EVENTS
    assert "limit=" in first.query
    assert [call.path == ALL_EVENTS for call in others] == [False] * COMMANDS[command]


def test_doctor_reads_the_cluster_twice_for_a_problem_but_not_its_events(proxy):
    ask(proxy, "doctor --min-age=0")

    assert (
        sum(
            call.path.endswith("/resourceslices") and "limit=100" in call.query
            for call in proxy.calls
        )
        == 2
    )
    assert len(lists_of_events(proxy)) == 1


def test_common_events_are_not_sent(proxy):
    ask(proxy, "doctor")
    [call] = lists_of_events(proxy)
    assert b"noise" not in call.received


def test_a_snapshot_keeps_our_normal_events_and_no_others(proxy):
    items = ask(proxy, "snapshot").json()["items"]
    reasons = [item["reason"] for item in items if item["kind"] == "Event"]
    assert reasons.count(drain_deadlines.EVENT) == len(TEAMS)
    assert "Pulled" not in reasons


def test_explain_asks_no_team_by_itself(proxy):
    answer = ask(proxy, "explain -A -o json")

    assert "refused in team-0" in answer.out
    assert [call.path for call in proxy.calls if "/namespaces/team" in call.path] == []


def test_with_rights_in_each_namespace_the_answer_is_the_same(proxy):
    expected = ask(proxy, "explain -A -o json")
    small = "events|limitranges|resourcequotas|serviceaccounts|persistentvolumeclaims"
    proxy.add(lambda call: re.fullmatch(f"/api/v1/({small})", call.path), status=403)

    assert ask(proxy, "explain -A -o json") == expected
