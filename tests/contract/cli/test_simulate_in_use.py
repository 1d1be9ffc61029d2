"""``dra simulate`` and ``dra explain`` beside a real control plane that already runs workloads.

A manifest that was applied is unchanged; a verdict is right or has a caveat; and no change that was
"tried" lowers the running replicas. Teams apply in different ways, and half of them lose a device.
``make soak`` draws more than 500 workloads.
"""

from __future__ import annotations

import contextlib
import os
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from dra_testing.api import appliers
from dra_testing.api.namespace import RESOURCES
from dra_testing.api.scheduling_harness import Harness
from dra_testing.differential.clusters_in_use import Team
from dra_testing.plugins.soak import FACTOR, cases
from dra_testing.programs.command_line import dra, write
from testcluster.errors import NotFound
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

pytestmark = pytest.mark.soak

SEED = os.environ["DRAGOMAN_SEED"] if FACTOR > 1 else "1"
ROLE = MANIFESTS / "overlays/explain"
TEAMS = 10
#: A stuck update has no state of its own. It counts as stuck after so many seconds without change.
QUIET = 3


class UsedCluster:
    """Stands in for the kubelets, too."""

    def __init__(self, cluster, folder, seed):
        self.cluster = cluster
        self.folder = folder
        cluster.kubectl("apply", "-k", str(ROLE))
        cluster.kubectl(
            "create", "clusterrolebinding", "v", "--user=v", "--clusterrole=dra-explain"
        )
        self.live = f"--kubeconfig={cluster.kubeconfig_for('v')}"
        wait_for("the controllers run", lambda: self.items("/api/v1/serviceaccounts"), timeout=120)
        harnesses = [Harness(cluster.api) for _ in range(TEAMS)]
        with ThreadPoolExecutor(4) as pool:
            teams = pool.map(Team, harnesses, (f"{seed}/{number}" for number in range(TEAMS)))
            self.teams = {team.harness.name: team for team in teams}
        self.pods = []

    def items(self, path):
        return self.cluster.api("GET", path)["items"]

    def manifests(self, part=slice(None)):
        teams = list(self.teams.values())[part]
        return [manifest for team in teams for manifest in team.manifests.values()]

    def file(self):
        return write(self.folder / "app.yaml", *self.manifests())

    def apply(self):
        for first, way in enumerate(appliers.WAYS):
            part = slice(first, None, len(appliers.WAYS))
            appliers.apply(self.cluster, way, self.manifests(part), self.folder)

    def wait_bound(self):
        def is_bound():
            claims = self.items("/api/v1/persistentvolumeclaims")
            return all(claim["status"]["phase"] == "Bound" for claim in claims)

        wait_for("the volumes are bound", is_bound, timeout=120, interval=0.5)

    def settle(self, check):
        """Waits until the controllers have nothing left to do, and ``check`` passes."""
        first_seen = {}

        def probe():
            self.pods = self.items("/api/v1/pods")
            for pod in self.pods:
                if "nodeName" in pod["spec"] and pod["status"]["phase"] == "Pending":
                    harness = self.teams[pod["metadata"]["namespace"]].harness
                    with contextlib.suppress(NotFound):
                        harness.set_phase(pod["metadata"]["name"])
            claims = self.items(f"{RESOURCES}/resourceclaims")
            state = tuple(item["metadata"]["resourceVersion"] for item in (*self.pods, *claims))
            quiet = time.monotonic() - first_seen.setdefault(state, time.monotonic())
            assert quiet > QUIET
            assert len(claims) == len(self.pods)
            assert all(pod["status"].get("conditions") for pod in self.pods)
            for plural in ("deployments", "replicasets", "statefulsets", "daemonsets"):
                for item in self.items(f"/apis/apps/v1/{plural}"):
                    assert (
                        item["status"].get("observedGeneration") == item["metadata"]["generation"]
                    )
            try:
                check()
            except AssertionError as error:
                if quiet > 10 * QUIET:
                    pytest.fail(f"{error}\nthe cluster: {self.snapshot('failed.json')[1]}")
                raise
            return True

        wait_for("the cluster is at rest", probe, timeout=120, interval=0.4)

    def running(self, namespace, name):
        return [
            pod
            for pod in self.pods
            if pod["metadata"]["namespace"] == namespace
            and pod["metadata"]["labels"]["app"] == name
            if "nodeName" in pod["spec"]
        ]

    def simulate(self, *source):
        return dra("simulate", *source, "-f", self.file(), "-o", "json").json()["workloads"]

    def snapshot(self, name="cluster.json"):
        assert dra("snapshot", self.folder / name, self.live).status == 0
        return "-f", self.folder / name


def check_unchanged(used):
    for answer in used.simulate(used.live):
        pods = used.running(answer["namespace"], answer["name"])
        assert answer["unchanged"], answer
        assert answer["rollout"] is None, answer
        nodes = Counter(pod["spec"]["nodeName"] for pod in pods)
        assert Counter(pod["node"] for pod in answer["pods"]) == nodes, answer


def check_verdicts(used, answers):
    for answer in answers:
        team = used.teams[answer["namespace"]]
        template = team.manifests[answer["name"]]["spec"]["template"]
        pods = used.running(answer["namespace"], answer["name"])
        new = sum(image(pod) == image(template) for pod in pods)
        rollout = answer["rollout"] or {"text": ""}
        about = team, answer["name"], answer["kind"], answer["cause"], rollout["text"]
        assert new == answer["fitting"], about


def image(pod):
    return pod["spec"]["containers"][0]["image"]


def tried(finding):
    if finding["text"].endswith("(tried)"):
        yield finding
    for detail in finding["details"]:
        yield from tried(detail)


def follow_advice(used, advised):
    """Changes one workload in each team that is not in ``advised``. Returns what ran before."""
    keys = [(namespace, name) for namespace, team in used.teams.items() for name in team.manifests]
    kinds = [used.teams[namespace].manifests[name]["kind"] for namespace, name in keys]
    subjects = ["/".join([kind, *key]) for kind, key in zip(kinds, keys, strict=True)]
    explained = dra("explain", *subjects, used.live, "-o", "json").json()["details"]
    followed = {}
    for (namespace, name), finding in zip(keys, explained, strict=True):
        change = next(tried(finding), None)
        if change and namespace not in followed and (namespace, name) not in advised:
            advised.add((namespace, name))
            used.teams[namespace].follow(name, change["facts"])
            followed[namespace] = name, len(used.running(namespace, name)), change["text"]
    return followed


def check_no_harm(used, followed):
    for namespace, (name, before, text) in followed.items():
        assert len(used.running(namespace, name)) >= before, (used.teams[namespace], name, text)


@pytest.mark.parametrize("batch", range(cases(1, 1)))
def test_random_workloads_in_a_used_cluster(batch, make_control_plane, tmp_path):
    cluster = make_control_plane(controllers="*,-node-lifecycle-controller")
    used = UsedCluster(cluster, tmp_path, f"{SEED}/{batch}")
    used.wait_bound()
    used.apply()
    used.settle(lambda: None)
    for team in list(used.teams.values())[::2]:
        team.lose_device()
    used.settle(lambda: check_unchanged(used))
    assert any("nodeName" not in pod["spec"] for pod in used.pods)

    for team in used.teams.values():
        team.change()
    used.wait_bound()
    answers = used.simulate(used.live)
    assert used.simulate(*used.snapshot()) == answers
    sure = [answer for answer in answers if not answer["caveats"]]
    used.apply()
    used.settle(lambda: check_verdicts(used, sure))

    advised = set()
    for _ in range(cases(2, 4)):  # a team has up to four workloads
        followed = follow_advice(used, advised)
        if not followed:
            break
        used.apply()
        used.settle(partial(check_no_harm, used, followed))

    edited = [a for a in answers if a["name"] in used.teams[a["namespace"]].changes]
    sys.stdout.write(
        f"with a caveat: {len(answers) - len(sure)} of {len(answers)} workloads, "
        f"{sum(a not in sure for a in edited)} of {len(edited)} edited ones; "
        f"changes followed: {len(advised)}\n"
    )
    assert len(sure) > len(answers) / 2
