"""An object whose kind is misspelt does not count, so each command that reads it says so."""

import pytest

from dra_testing.objects.small_clusters import node, pod, stored, template, workload
from dra_testing.programs.command_line import dra, write

#: By the written kind: its apiVersion, and the kind that is meant.
MISSPELT = {
    "limitrange": ("v1", "LimitRange"),
    "LIMITRANGE": ("v1", "LimitRange"),
    "LimitRanges": ("v1", "LimitRange"),
    "ResourceQouta": ("v1", "ResourceQuota"),
    "Ndoe": ("v1", "Node"),
    "priorityClass": ("scheduling.k8s.io/v1", "PriorityClass"),
    "runtimeclass": (None, "RuntimeClass"),
    "DEVICEMAINTENANCE": ("dragoman.internal/v1alpha1", "DeviceMaintenance"),
}
#: By kind, its apiVersion.
REAL = {
    "limitrange": "example.com/v1",
    "LimitRanger": "example.com/v1",
    "Nodes": "longhorn.io/v1beta2",
    "Service": "v1",
    "Template": "v1",
    "DeploymentConfig": "v1",
    "LeaseCandidate": "coordination.k8s.io/v1beta1",
    "CompositePodGroup": "scheduling.k8s.io/v1alpha3",
    "Workloads": "kueue.x-k8s.io/v1beta2",
}
COMMANDS = {
    "simulate": ("simulate", "-f"),
    "explain": ("explain", "-f"),
    "devices": ("devices", "-f"),
    "doctor": ("doctor", "-f"),
    "lint": ("lint",),
}


def of_kind(kind, api):
    item = {"kind": kind, "metadata": {"name": "a", "namespace": "ml"}}
    return item | {"apiVersion": api} if api else item


@pytest.fixture
def run(tmp_path):
    def with_objects(command, *objects):
        others = (*node("n1", 2), template(), pod("p"), workload())
        return dra(*COMMANDS[command], write(tmp_path / "all.yaml", *others, *objects))

    return with_objects


@pytest.mark.parametrize("command", COMMANDS)
def test_each_command_names_the_kind_that_is_meant(run, command):
    answer = run(command, *(of_kind(kind, api) for kind, (api, _) in MISSPELT.items()))
    for kind, (_, meant) in MISSPELT.items():
        assert f"there is no kind {kind!r}; did you mean {meant!r}?" in answer.out + answer.err


@pytest.mark.parametrize("command", COMMANDS)
def test_a_real_kind_changes_nothing(run, command):
    answer = run(command, *(of_kind(kind, api) for kind, api in REAL.items()))
    assert answer.status == run(command).status
    assert "no kind" not in answer.out + answer.err


@pytest.mark.parametrize("command", ["simulate", "lint"])
def test_a_manifest_that_the_server_would_refuse_fails(run, command):
    assert run(command).status == 0
    assert run(command, of_kind("limitrange", "v1")).status == 1


def test_simulate_names_the_place_of_an_exported_object(run):
    answer = run("simulate", stored(of_kind("limitrange", "v1")))
    assert "all.yaml:" in answer.err
    assert "the object is ignored: there is no kind 'limitrange'" in answer.err


def test_lint_does_not_skip_it_in_a_folder(tmp_path):
    write(tmp_path / "limits.yaml", of_kind("limitrange", "v1"))
    assert "did you mean 'LimitRange'?" in dra("lint", tmp_path).out


def test_a_misspelt_node_does_not_lead_simulate_to_the_live_cluster(tmp_path):
    answer = dra("simulate", "-f", write(tmp_path / "a", of_kind("node", "v1"), workload()))
    assert "did you mean 'Node'?" in answer.err
