"""``make bench NAME=evict``: our operator beside kube-controller-manager's own evictor.

Both evict the same pods because of the same rule on one control plane of Kubernetes 1.37.2, in
turn: pods, claims and rule are made anew for each. kube-controller-manager runs in all rounds, with
its evictor or without it, first as shipped (20 queries a second), then with its limit lifted. Ours
has its rate limit and its share of a pool lifted; what the share does as shipped is measured apart.
Pods have no grace period, since no kubelet is there to use it. A watch of another client says when
pods are gone, an audit log what each evictor has asked for. Of times the best of a few rounds
counts, as other load only adds to them.
"""

from __future__ import annotations

import contextlib
import json
import os
import platform
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT / "tests" / "cluster"), str(ROOT / "tests" / "support")]
sys.path.append(str(ROOT / "benchmarks"))

from printed_table import table  # noqa: E402

from dra_testing.api.audit import Audit  # noqa: E402
from dra_testing.operator import operator_process  # noqa: E402
from dra_testing.operator.bulk_objects import DRIVER, Harness, Requests  # noqa: E402
from dra_testing.operator.operator_process import GROUP, USER  # noqa: E402
from dra_testing.programs import process_figures  # noqa: E402
from testcluster import processes, start  # noqa: E402
from testcluster.api import METADATA  # noqa: E402
from testcluster.cluster import Cluster  # noqa: E402
from testcluster.polling import wait_for  # noqa: E402
from testcluster.progress import Progress  # noqa: E402
from testcluster.record import Options  # noqa: E402

#: The pods and the pools of each case.
SIZES, ROUNDS = ((200, 1), (1000, 1), (1000, 1000)), 2
MANAGER = "kube-controller-manager"
EVICTOR = "device-taint-eviction-controller"
THEIR_USER = f"system:serviceaccount:kube-system:{EVICTOR}"
SHIPPED = ("--kube-api-qps=20", "--kube-api-burst=30")
LIFTED = ("--kube-api-qps=100000", "--kube-api-burst=100000")
OUR_LIMITS = ("--pods-per-second=1000", "--pool-share=1", "--hold-share=1")
#: Pods of the round in which the share of a pool is the shipped one, and seconds until they are
#: gone after their eviction.
GUARDED, GOING, SHARE = 200, 1.0, 0.25
#: What is asked for.
LEAST_RATIO, MOST_FIRST = 8.0, 0.3


class Gone:
    """Follows the pods of a namespace: when each went, and how many were on their way at once.

    ``over`` is by how many pods that was more than their share of those still there, at worst.
    """

    def __init__(self, cluster: Cluster, namespace: str, count: int) -> None:
        self.at: list[float] = []
        self.going: set[str] = set()
        self.most, self.over, self._count = 0, 0, count
        self._connection = cluster.client.connect(timeout=3600)
        path = f"/api/v1/namespaces/{namespace}/pods?watch=1"
        self._connection.request("GET", path, None, {"Accept": METADATA})
        self._stream = self._connection.getresponse()
        threading.Thread(target=self._follow, daemon=True).start()

    def _follow(self) -> None:
        while line := self._stream.readline():
            event = json.loads(line)
            metadata = event["object"]["metadata"]
            if event["type"] == "DELETED":
                self.at.append(time.time())
                self.going.discard(metadata["name"])
            elif "deletionTimestamp" in metadata:
                self.going.add(metadata["name"])
                self.most = max(self.most, len(self.going))
                share = max(1, int((self._count - len(self.at)) * SHARE))
                self.over = max(self.over, len(self.going) - share)


@dataclass
class Measured:
    """Of one evictor and one number of pods, for each round."""

    seconds: list[float] = field(default_factory=list)
    first: list[float] = field(default_factory=list)
    requests: list[float] = field(default_factory=list)
    processor: list[float] = field(default_factory=list)
    kinds: Counter[str] = field(default_factory=Counter)


class EvictorHarness:
    """One control plane and both evictors."""

    def __init__(self, cluster: Cluster, folder: Path, audit: Audit) -> None:
        self._cluster = cluster
        self._audit = audit
        self._folder = folder
        self._requests = Requests(cluster)
        self._command = list(cluster.record.commands[MANAGER])
        self._numbers = 0
        #: How many pools the devices of the next round are in.
        self.pools = 1
        operator_process.install(cluster)

    def _manager(self, flags: Sequence[str], *, evictor: bool) -> None:
        """kube-controller-manager anew, with its evictor or without it."""
        self._cluster.stop_component(MANAGER)
        controllers = "*" if evictor else f"*,-{EVICTOR}"
        command = [*self._command, f"--controllers={controllers}", *flags]
        self._cluster.record.commands[MANAGER] = command
        self._cluster.start_component(MANAGER)
        if evictor:
            self._probe()

    def _probe(self) -> None:
        """Until the evictor answers a rule that evicts nobody."""
        path = f"{GROUP}/devicetaintrules"
        body = _rule("probe", "nobody.example.com")
        body["spec"]["taint"]["effect"] = "None"
        self._requests.send("POST", path, body)

        def answered() -> bool:
            found = self._cluster.api("GET", f"{path}/probe").get("status") or {}
            return bool(found.get("conditions"))

        wait_for("the evictor answers a rule", answered, 60)
        self._requests.send("DELETE", f"{path}/probe")
        time.sleep(2)  # its burst of queries is whole again

    @contextlib.contextmanager
    def _ours(self, *arguments: str) -> Iterator[int]:
        log = self._folder / f"ours-{self._numbers}"
        with operator_process.Operator(self._cluster, log, "--mode=evict", *arguments) as operator:
            operator.wait_ready()
            yield operator.pid
            if failed := [r for r in operator.records() if r.get("level") == "error"]:
                raise SystemExit(f"the operator has failed: {failed[0]}")

    @contextlib.contextmanager
    def _theirs(self) -> Iterator[int]:
        identity = processes.read_pid_file(self._cluster.layout.pid_file(MANAGER))
        assert identity is not None
        yield identity.pid

    def theirs(self, count: int, flags: Sequence[str], into: Measured) -> None:
        """One round of kube-controller-manager."""
        self._manager(flags, evictor=True)
        self._round(count, self._theirs(), THEIR_USER, into)

    def ours(self, count: int, into: Measured) -> None:
        """One round of our operator, with its limits lifted."""
        self._manager(SHIPPED, evictor=False)
        self._round(count, self._ours(*OUR_LIMITS), USER, into)

    def _round(
        self, count: int, evictor: contextlib.AbstractContextManager[int], user: str, into: Measured
    ) -> None:
        namespace = self._pods(count)
        with evictor as pid:
            watch = Gone(self._cluster, namespace, count)
            audited, used = self._audit.position(), process_figures.processor(pid)
            with self._rule() as begun:
                wait_for("all pods are gone", lambda: len(watch.at) >= count, 600)
                time.sleep(1)  # events about pods may come later than their deletion
                used = process_figures.processor(pid) - used
        asked = self._audit.asked(user, audited)
        into.seconds.append(max(watch.at) - begun)
        into.first.append(min(watch.at) - begun)
        into.requests.append(sum(asked.values()) / count)
        into.processor.append(used)
        into.kinds = asked

    def guarded(self) -> Gone:
        """What was on its way with the share of a pool that is shipped."""
        self._manager(SHIPPED, evictor=False)
        namespace = self._pods(GUARDED, grace=30)
        with self._ours("--pods-per-second=1000", "--hold-share=1"):
            watch = Gone(self._cluster, namespace, GUARDED)
            with self._rule():
                self._kubelet(namespace, watch)
        return watch

    def _kubelet(self, namespace: str, watch: Gone) -> None:
        """End pods that are being deleted, a while after they were seen."""
        seen: dict[str, float] = {}
        ended: set[str] = set()
        deadline = time.time() + 120
        while len(watch.at) < GUARDED:
            if time.time() > deadline:
                raise SystemExit(f"{len(watch.at)} of {GUARDED} pods are gone after two minutes")
            for name in list(watch.going):
                seen.setdefault(name, time.time())
            ready = {name for name, at in seen.items() if time.time() - at > GOING}
            for name in ready - ended:
                path = f"/api/v1/namespaces/{namespace}/pods/{name}"
                self._requests.send("DELETE", path, {"gracePeriodSeconds": 0})
                ended.add(name)
            time.sleep(0.02)  # a kubelet looks now and then

    def _pods(self, count: int, grace: int = 0) -> str:
        self._numbers += 1
        namespace = f"load-{self._numbers}"
        harness = Harness(self._requests, [namespace], self.pools, grace=grace)
        harness.make_namespaces()
        harness.make(count)
        return namespace

    @contextlib.contextmanager
    def _rule(self) -> Iterator[float]:
        """The rule for as long as the block takes, and the Unix time before it was made."""
        path, name = f"{GROUP}/devicetaintrules", f"rule-{self._numbers}"
        begun = time.time()
        self._requests.send("POST", path, _rule(name, DRIVER))
        yield begun
        self._requests.send("DELETE", f"{path}/{name}")

    def close(self) -> None:
        """End the threads."""
        self._requests.close()


def _rule(name: str, driver: str) -> dict[str, Any]:
    taint = {"key": "example.com/bad", "value": "yes", "effect": "NoExecute"}
    selector = {"driver": driver}
    return {"metadata": {"name": name}, "spec": {"deviceSelector": selector, "taint": taint}}


def rows(
    count: int, pools: int, theirs: Measured, ours: Measured, *, bars: bool
) -> list[list[str]]:
    """The figures for one number of pods; the last column says whether a bar is kept."""
    name = "as shipped" if bars else "limit lifted"
    rates = [count / min(m.seconds) for m in (theirs, ours)]
    firsts = [min(m.first) for m in (theirs, ours)]
    ratio = rates[1] / rates[0]
    kept = [ratio >= LEAST_RATIO, firsts[1] <= MOST_FIRST]
    least, most = (f">= {LEAST_RATIO:g} x", f"<= {MOST_FIRST:g} s") if bars else ("", "")
    return [
        _row(f"{count:,} pods in {pools:,} pools, {name}: pods/s", rates, least, kept[0]),
        _row("  first pod gone after, s", firsts, most, kept[1]),
        _row("  requests for each pod", [min(m.requests) for m in (theirs, ours)]),
        _row("  processor seconds", [min(m.processor) for m in (theirs, ours)]),
    ]


def _row(text: str, values: Sequence[float], bar: str = "", kept: bool = True) -> list[str]:
    ratio = values[1] / values[0] if values[0] else float("nan")
    said = ("yes" if kept else "NO") if bar else ""
    return [text, f"{values[0]:,.2f}", f"{values[1]:,.2f}", f"{ratio:.2f}", bar, said]


def measure(harness: EvictorHarness, count: int) -> list[list[str]]:
    """All rounds with one number of pods."""
    shipped, lifted, ours = Measured(), Measured(), Measured()
    turns: list[Callable[[], None]] = [
        lambda: harness.theirs(count, SHIPPED, shipped),
        lambda: harness.ours(count, ours),
        lambda: harness.theirs(count, LIFTED, lifted),
    ]
    for _ in range(ROUNDS):
        for turn in turns:
            turn()
    for name, measured in (("reference", shipped), ("ours", ours)):
        kinds = ", ".join(f"{n} {kind}" for kind, n in sorted(measured.kinds.items()))
        print(f"{count:,} pods, requests of {name}: {kinds}")
    return [
        *rows(count, harness.pools, shipped, ours, bars=True),
        *rows(count, harness.pools, lifted, ours, bars=False),
    ]


HEAD = ["", "reference", "ours", "ratio", "bar", "kept"]


def main() -> int:
    """The whole benchmark."""
    progress = Progress()
    lines = []
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        audit = Audit(folder, (THEIR_USER, USER))
        flags = {"kube-apiserver": audit.flags()}
        options = Options(f"evict{os.getpid()}", without=("kube-scheduler",), flags=flags)
        cluster = start.up(options, progress, owner=os.getpid())
        try:
            harness = EvictorHarness(cluster, folder, audit)
            guarded = harness.guarded()
            for count, pools in SIZES:
                harness.pools = pools
                with progress.step(f"evicting {count:,} pods, {ROUNDS} rounds"):
                    lines += measure(harness, count)
            harness.close()
        finally:
            start.down(options.name, progress)
    print(
        f"Python {platform.python_version()}, {os.cpu_count()} CPUs, {platform.machine()}, load "
        f"{os.getloadavg()[0]:.1f}; Kubernetes {cluster.version}, etcd without fsync for both"
    )
    print(f"reference: {MANAGER} {' '.join(SHIPPED)}; ours: {' '.join(OUR_LIMITS)}")
    table(f"best of {ROUNDS} rounds in turn", HEAD, lines)
    allowed = int(GUARDED * SHARE)
    guard = "yes" if 0 < guarded.most <= allowed and guarded.over == 0 else "NO"
    print(
        f"\nwith --pool-share={SHARE:g}, of {GUARDED} pods at most {guarded.most} at once were on "
        f"their way, {guarded.over} more than their share of those still there; bar: at most "
        f"{allowed}, 0 more; kept: {guard}"
    )
    missed = [line[0].strip() for line in lines if line[-1] == "NO"]
    missed += ["the share of a pool"] if guard == "NO" else []
    if missed:
        print(f"\nbars missed: {'; '.join(missed)}")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
