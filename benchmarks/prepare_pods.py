"""The part of ``make bench NAME=prepare`` that a user feels: how soon pods run on a real node."""

from __future__ import annotations

import contextlib
import itertools
import json
import random
import statistics
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from dra_testing.objects import builders, pods
from dra_testing.programs.program import Program
from testcluster.cluster import Cluster
from testcluster.polling import wait_for
from testcluster.progress import Progress

#: How many rounds each number of pods gets.
ROUNDS = {1: 21, 32: 7}
#: Seconds in which the kubelet looks for new containers. Rounds begin at any moment of them.
RELIST = 1.0
_API = "/apis/resource.k8s.io/v1"
_PODS = "/api/v1/namespaces/default/pods"
_CLAIMS = f"{_API}/namespaces/default/resourceclaims"


class NodeDriver:
    """A driver that the kubelet has registered, with a class and a template of its name."""

    def __init__(
        self, cluster: Cluster, log: Path, stack: contextlib.ExitStack, program: Sequence[str]
    ) -> None:
        self._cluster = cluster
        self._name = f"{log.stem}.example.com"
        self._numbers = itertools.count()
        node = cluster.require_node()
        arguments = [
            f"--driver-name={self._name}",
            f"--node-name={node.name}",
            f"--kubeconfig={cluster.kubeconfig}",
            f"--kubelet-root={node.kubelet_root}",
            f"--cdi-dir={node.cdi_dir}",
        ]
        stack.enter_context(Program(arguments, log, program=program))
        cluster.api("POST", f"{_API}/deviceclasses", builders.device_class(self._name, self._name))
        template = builders.template(self._name, builders.request("gpu", self._name))
        cluster.api("POST", f"{_API}/namespaces/default/resourceclaimtemplates", template)
        # The first pod also waits for the registration and the slice.
        self.seconds_until_running(1)

    def seconds_until_running(self, count: int) -> list[float]:
        """For each of ``count`` new pods, from before its creation. Removes them afterwards."""
        time.sleep(random.uniform(0, RELIST))
        created, seconds = {}, {}
        with contextlib.closing(self._cluster.client.connect(timeout=300)) as watch:
            watch.request("GET", f"{_PODS}?watch=1")
            events = watch.getresponse()
            for _ in range(count):
                name = f"{self._name}-{next(self._numbers)}"
                claims = {"gpu": {"resourceClaimTemplateName": self._name}}
                created[name] = time.monotonic()
                self._cluster.api("POST", _PODS, pods.sleeping_pod(name, claims, {"a": ["gpu"]}))
            while len(seconds) < count:
                pod = json.loads(events.readline())["object"]
                name = pod["metadata"]["name"]
                if pod["status"]["phase"] == "Running":
                    seconds.setdefault(name, time.monotonic() - created[name])
        self._cluster.api("DELETE", _PODS)
        for path in (_PODS, _CLAIMS):
            wait_for(
                f"{path} is empty", lambda p=path: not self._cluster.api("GET", p)["items"], 300
            )
        return list(seconds.values())


def figures(drivers: Sequence[NodeDriver], progress: Progress) -> Iterator[tuple[str, list[float]]]:
    """Yields what was measured, and the median of its rounds for each driver."""
    for count, rounds in ROUNDS.items():
        times: dict[NodeDriver, list[list[float]]] = {driver: [] for driver in drivers}
        for number in range(1, rounds + 1):
            for driver in drivers:
                times[driver].append(driver.seconds_until_running(count))
            last = ", ".join(f"{max(times[driver][-1]):.2f} s" for driver in drivers)
            progress.say(f"{count} pods, round {number} of {rounds}: {last}")
        medians = [statistics.median(map(statistics.median, times[one])) for one in drivers]
        yield f"{count} pods: the median one runs after, s", medians
        if count > 1:
            slowest = [statistics.median(map(max, times[one])) for one in drivers]
            yield f"{count} pods: the slowest runs after, s", slowest
