"""``dra simulate`` and ``dra explain`` agree with a real API server about random quotas.

``make soak`` draws new cases; ``DRAGOMAN_SEED`` repeats such a run.
"""

import os
import random
import sys
import time
from collections import Counter

import pytest

from dra_testing.objects import builders
from dra_testing.plugins.soak import FACTOR, cases
from dra_testing.programs.command_line import dra, write
from testcluster.polling import wait_for

pytestmark = pytest.mark.soak

SEED = os.environ["DRAGOMAN_SEED"] if FACTOR > 1 else "1"
#: Namespaces on one control plane.
SIZE = 60
GROUP = "/apis/resource.k8s.io/v1"
#: Only the first has an ``extendedResourceName``.
CLASSES = ("gpu", "nic", "fpga")
EXPLICIT = "example.com/gpu"
EXTENDED = (EXPLICIT, *(f"deviceclass.resource.kubernetes.io/{name}" for name in CLASSES))
QUOTAS = (
    "count/resourceclaims.resource.k8s.io",
    *(f"{name}.deviceclass.resource.k8s.io/devices" for name in CLASSES),
    *(f"requests.{name}" for name in EXTENDED),
)


class Team:
    """A namespace with a quota, unused claims, templates, and one pod that is yet to be created."""

    def __init__(self, cluster, name, draw):
        self.cluster = cluster
        self.name = name
        self.hard = {key: draw.randint(0, 5) for key in draw.sample(QUOTAS, draw.randint(1, 4))}
        #: Each resource that ``dra explain`` has blamed, with its limit at that time.
        self.blamed = []
        self._core = f"/api/v1/namespaces/{name}"
        cluster.api("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
        for number in range(draw.randint(0, 1)):
            unused = builders.claim(f"unused-{number}", random_request(draw, "r"))
            cluster.api("POST", f"{GROUP}/namespaces/{name}/resourceclaims", unused)
        templates = [f"t{number}" for number in range(draw.randint(0, 3))]
        for template in templates:
            requests = (random_request(draw, f"r{n}") for n in range(draw.randint(1, 2)))
            path = f"{GROUP}/namespaces/{name}/resourceclaimtemplates"
            cluster.api("POST", path, builders.template(template, *requests))
        spec = builders.pod_spec(*(builders.from_template(item, item) for item in templates))
        spec["tolerations"] = [{"operator": "Exists"}]
        if not templates or draw.random() < 0.4:
            spec["containers"][0].setdefault("resources", {})["limits"] = random_limits(draw)
        if draw.random() < 0.2:
            resources = {"limits": random_limits(draw)}
            spec["initContainers"] = [{"name": "init", "image": "none", "resources": resources}]
        self.manifest = builders.pod("p", spec, namespace=name)
        quota = {"metadata": {"name": "q"}, "spec": {"hard": self._hard()}}
        cluster.api("POST", f"{self._core}/resourcequotas", quota)

    def __repr__(self):
        return f"{self.name}: {self.hard}, {self.manifest['spec']}"

    def _hard(self):
        return {key: str(amount) for key, amount in self.hard.items()}

    def quota(self):
        return self.cluster.api("GET", f"{self._core}/resourcequotas/q")["status"]

    def is_ready(self):
        self.cluster.api("GET", f"{self._core}/serviceaccounts/default")
        status = self.quota()
        return status.get("hard") == self._hard() and status["used"].keys() == self.hard.keys()

    def create_pod(self):
        answer = self.cluster.client.call("POST", f"{self._core}/pods", self.manifest)
        assert answer.code in (201, 403), answer
        return answer.code == 201

    def is_bound(self):
        return "nodeName" in self.cluster.api("GET", f"{self._core}/pods/p")["spec"]

    def fate(self):
        if self.is_bound():
            return "runs"
        events = self.cluster.api("GET", f"{self._core}/events")["items"]
        return next((e["reason"] for e in events if "exceeded quota" in e["message"]), "")

    def raise_quota(self, facts):
        resource = facts["resource"]
        self.blamed.append((resource, self.hard[resource]))
        self.hard[resource] = int(facts["used"]) + int(facts["requested"])
        self.cluster.api(
            "PATCH", f"{self._core}/resourcequotas/q", {"spec": {"hard": self._hard()}}
        )
        wait_for("the new quota applies", self.is_ready, 60)

    def retry(self):
        metadata = {"annotations": {"retry": str(time.monotonic())}}
        self.cluster.api("PATCH", f"{self._core}/pods/p", {"metadata": metadata})


def random_request(draw, name):
    def devices():
        return {"deviceClassName": draw.choice(CLASSES), "count": draw.randint(1, 2)}

    if draw.random() < 0.25:
        return {"name": name, "firstAvailable": [{"name": n, **devices()} for n in "ab"]}
    return {"name": name, "exactly": devices()}


def random_limits(draw):
    return {name: str(draw.randint(1, 2)) for name in draw.sample(EXTENDED, draw.randint(1, 2))}


def publish(cluster):
    """Adds so many devices that only quotas keep a pod from running."""
    for name in CLASSES:
        device_class = builders.device_class(name, f"{name}.example.com")
        if name == CLASSES[0]:
            device_class["spec"]["extendedResourceName"] = EXPLICIT
        cluster.api("POST", f"{GROUP}/deviceclasses", device_class)
    devices = [builders.device(f"d{number}") for number in range(32)]
    for node in (f"n{number}" for number in range(8)):
        status = {"allocatable": {"cpu": "8", "memory": "8Gi", "pods": "110"}}
        cluster.api("POST", "/api/v1/nodes", builders.node(node) | {"status": status})
        for name in CLASSES:
            published = builders.resource_slice(
                node, *devices, driver=f"{name}.example.com", name=f"{node}-{name}"
            )
            cluster.api("POST", f"{GROUP}/resourceslices", published)


def exceeded(finding):
    """Returns the facts of the first quota that an explanation blames, or None."""
    if "quota" in finding["facts"]:
        return finding["facts"]
    return next(filter(None, map(exceeded, finding["details"])), None)


def blames(teams, *flags):
    answer = dra("explain", *(f"{team.name}/p" for team in teams), "-ojson", *flags).json()
    explanations = answer["details"] if teams[1:] else [answer]
    return dict(zip(teams, map(exceeded, explanations), strict=True))


@pytest.mark.parametrize("batch", range(cases(1, 1)))
def test_random_quotas(batch, make_control_plane, tmp_path):
    cluster = make_control_plane(controllers="*,-node-lifecycle-controller")
    live = f"--kubeconfig={cluster.kubeconfig}"
    publish(cluster)
    draw = random.Random(f"{SEED}/{batch}")
    teams = [Team(cluster, f"team-{number}", draw) for number in range(SIZE)]
    for team in teams:
        wait_for(f"{team.name} is ready", team.is_ready, 120)

    file = write(tmp_path / "pods.json", *(team.manifest for team in teams))
    answers = dra("simulate", "-f", file, "-ojson", live).json()["workloads"]
    created = [team for team in teams if team.create_pod()]
    fates = dict.fromkeys(teams, "refused")
    fates |= {team: wait_for(f"{team} is decided", team.fate, 120) for team in created}
    for team, answer in zip(teams, answers, strict=True):
        assert answer["fitting"] == (fates[team] == "runs"), (team, fates[team], answer["cause"])

    waiting = [team for team in created if fates[team] != "runs"]
    assert dra("snapshot", tmp_path / "cluster.json", live).status == 0
    first_blames = blames(waiting, live)
    assert [team for team in waiting if not first_blames[team]] == []
    assert blames(waiting, "-f", tmp_path / "cluster.json") == first_blames

    previous = {}

    def follow_explanations():
        """A blame counts once it is repeated, since a claim can be created while dra reads."""
        unbound = [team for team in waiting if not team.is_bound()]
        for team, facts in blames(unbound, live).items() if unbound else ():
            if facts is None:
                team.retry()
            elif facts == previous.get(team):
                team.raise_quota(facts)
                team.retry()
            previous[team] = facts
        return not unbound

    wait_for("all pods run", follow_explanations, 240, interval=1)
    for team in waiting:
        used = team.quota()["used"]
        for resource, hard in team.blamed:
            assert int(used[resource]) > hard, (team, "was blamed wrongly", resource)
            assert int(used[resource]) == team.hard[resource], (team, "has too much", resource)
    sys.stdout.write(f"{Counter(fates.values())}; {sum(len(t.blamed) for t in teams)} raised\n")
    assert len(set(fates.values())) == 4
