"""``make bench NAME=commands``: processor time and memory of ``dra``, on objects of real size.

``CLUSTERS=…`` runs only these clusters. With ``AGAINST=COMMIT``, that commit runs each command too.
"""

from __future__ import annotations

import json
import os
import platform
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import product, takewhile
from pathlib import Path
from typing import Any, NamedTuple

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT / "tests" / "cluster"), str(ROOT / "tests" / "support")]
sys.path.append(str(ROOT / "benchmarks"))

import gpu_cluster  # noqa: E402
import served_clusters  # noqa: E402
from gpu_cluster import HOSTNAME, USED_CARDS, WAITING_JOBS  # noqa: E402
from printed_table import table  # noqa: E402
from served_clusters import LARGE_KINDS, Parsing, Served  # noqa: E402

from dra_testing.objects import builders, small_clusters, waiting_workloads  # noqa: E402
from dra_testing.programs import earlier_release, process_figures  # noqa: E402
from testcluster.progress import Progress  # noqa: E402

CLUSTERS = "100 100-mig 100-mig-real 1000 1000-mig 100-quotas 1000-quotas"
DRA = earlier_release.program(ROOT, "dra_cli")
#: kubectl keeps all objects, in over 10 MiB for each node with MIG.
KUBECTL_NODES = 300
#: One drain can select at most 1,000 devices.
DRAINED_NODES = 125
SNAPSHOT = "snapshot.json"
OWN = {"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}}
#: Rules for the replicas of the Deployment that is simulated.
RULES: dict[str, Any] = {
    "plain": {},
    "spread": {
        "topologySpreadConstraints": [OWN | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]
    },
    "anti-affinity": {
        "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [OWN]}}
    },
}
#: The kind of the waiting workloads, and whether each has a running replica.
WAITING = {
    "Jobs": ("Job", False),
    "Deployments": ("Deployment", False),
    "StatefulSets": ("StatefulSet", False),
    "JobSets": ("JobSet", False),
    "Deployments with a running replica": ("Deployment", True),
}
#: A small process starts the command, whose peak would otherwise include the memory of this one.
METER = """
import os, sys
child = os.posix_spawnp(sys.argv[1], sys.argv[1:], os.environ)
_, status, used = os.wait4(child, 0)
print(status, used.ru_utime + used.ru_stime, used.ru_maxrss / 1024, file=sys.stderr)
"""
USE_PAGE = """(async () => {
  const drawn = () => new Promise((done) => requestAnimationFrame(() => setTimeout(done)));
  while (document.readyState !== "complete") await drawn();
  await drawn();
  const opened = performance.now(), input = document.querySelector("input"), times = [];
  for (input.value of ["train-42-2", "", "used", "node-1"]) {
    const begun = performance.now();
    input.dispatchEvent(new Event("input"));
    await drawn();
    times.push(performance.now() - begun);
  }
  return [opened, Math.max(...times)];
})()"""


class Case(NamedTuple):
    arguments: str
    #: A part of the right answer.
    expected: str
    #: What it reads in full: kinds, or the snapshot.
    reads: Sequence[str] = LARGE_KINDS

    @property
    def source(self) -> str:
        return "file" if SNAPSHOT in self.reads else "server"


class Run(NamedTuple):
    seconds: float
    mebibytes: float
    output: str
    #: What it has asked of the server.
    requests: str = ""

    def __str__(self) -> str:
        return f"{self.seconds:.2f} s, {self.mebibytes:,.0f} MiB{self.requests}"


def cases(served: Served) -> Iterator[Case]:
    size = served.size
    if size.has_quotas:
        yield from quota_cases(size)
        return
    used = f" {size.nodes * USED_CARDS} used"
    too_few = "no node has more than 2 available"
    yield Case("devices", used, ("ResourceSlice", "ResourceClaim", "Pod"))
    yield Case("devices --by namespace", "CARDS", ("ResourceSlice", "ResourceClaim", "Pod"))
    yield Case("devices --node node-0", f" {USED_CARDS} used", ("ResourceSlice", "ResourceClaim"))
    yield Case("explain team-0/queued-0", too_few)
    yield Case("explain -A", f"{WAITING_JOBS} pods wait for devices")
    yield Case(
        "explain team-0/train-0-0", "runs on node-0", ("ResourceSlice", "ResourceClaim", "Node")
    )
    yield Case("doctor", "no problems")
    yield Case("simulate -f plain.json", "8 of 8")
    yield Case(f"snapshot {SNAPSHOT}", "")
    yield Case(f"devices -f {SNAPSHOT}", used, [SNAPSHOT])
    yield Case(f"explain team-0/queued-0 -f {SNAPSHOT}", too_few, [SNAPSHOT])
    # The real server lacks the CRDs of the operator.
    if served.replay and not size.dynamic_mig and size.nodes <= DRAINED_NODES:
        yield Case(f"drain --driver={gpu_cluster.DRIVER} --dry-run=client", "would find no device")
    if not size.dynamic_mig:
        yield Case(f"devices --html map.html -f {SNAPSHOT}", "", [SNAPSHOT])
        for name in RULES:
            yield Case(f"simulate -f {name}.json -f {SNAPSHOT}", "8 of 8", [SNAPSHOT])


def quota_cases(size: gpu_cluster.Size) -> Iterator[Case]:
    yield Case("explain -A", f"{size.waiting_pods} pods wait for devices")
    yield Case("drain node-0/gpu-7 --dry-run=client", "with 0 pods", ("ResourceSlice",))
    yield Case("drain --node node-0 --dry-run=client", f"All {USED_CARDS} evicted pods would find")


def measure(words: Sequence[str], folder: Path, rounds: int) -> Run:
    """Returns the quickest run."""
    command = [sys.executable, "-IS", "-c", METER, *words]
    runs = []
    for _ in range(rounds):
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=True)
        status, seconds, mebibytes = done.stderr.split()[-3:]
        if status != "0":
            raise SystemExit(f"{' '.join(words)} failed: {done.stdout[-1000:]}{done.stderr}")
        runs.append(Run(float(seconds), float(mebibytes), done.stdout))
    return min(runs)


def measure_with_requests(words: Sequence[str], served: Served) -> Run:
    """Also measures a real server, or counts the requests and those that list all Events."""
    if not served.replay:
        before = sum(map(process_figures.processor, served.pids))
        run = measure(words, served.folder, 1)
        seconds = sum(map(process_figures.processor, served.pids)) - before
        return run._replace(requests=f", {seconds:.1f} s of the server and etcd")
    log = served.replay.requests
    log.clear()
    run = measure(words, served.folder, 1)
    if not log:
        return run
    lists = sum(line.startswith("GET /api/v1/events") and "continue=" not in line for line in log)
    return run._replace(requests=f", {len(log)} requests, Events {lists} times")


def write_workloads(folder: Path) -> None:
    spec = {
        "containers": [
            {"name": "main", "image": "web", "resources": {"claims": [{"name": "gpu"}]}}
        ],
        "resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "gpus-1"}],
    }
    for name, rule in RULES.items():
        template = {"metadata": {"labels": {"app": "web"}}, "spec": spec | rule}
        deployment = {
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": "web", "namespace": "team-0"},
            "spec": {"replicas": 8, "selector": OWN["labelSelector"], "template": template},
        }
        (folder / f"{name}.json").write_text(json.dumps(deployment))


def report_start(folder: Path, earlier: Sequence[str]) -> None:
    (folder / "class.json").write_text(json.dumps(gpu_cluster.device_class("gpu", "gpu")))
    shutil.copytree(ROOT / "manifests" / "examples", folder / "examples")
    runs = {}
    for arguments in ("--help", "cel true", "lint class.json", "lint examples"):
        runs[f"dra {arguments}"] = measure([*DRA, *arguments.split()], folder, 5)
        if earlier:
            runs[f"earlier: dra {arguments}"] = measure([*earlier, *arguments.split()], folder, 5)
    if shutil.which("kubectl"):
        runs["kubectl --help"] = measure(["kubectl", "--help"], folder, 5)
    title = f"{os.cpu_count()} CPUs, Python {platform.python_version()}"
    table(title, ["", "processor time, memory"], [[name, str(run)] for name, run in runs.items()])


def report_waiting(folder: Path, earlier: Sequence[str], progress: Progress) -> None:
    """Compares ``dra explain -A`` for several kinds of workloads with that for Jobs."""
    arguments = ["explain", "-A", "-f", "waiting.json"]
    runs: dict[str, Run] = {}
    for name, (kind, running) in WAITING.items():
        progress.say(f"dra explain -A for {name} …")
        items = waiting_workloads.full_cluster(kind, nodes=1000, workloads=100, running=running)
        (folder / "waiting.json").write_text(json.dumps({"kind": "List", "items": items}))
        runs[name] = measure([*DRA, *arguments], folder, 1 if running else 3)
        if "100 pods wait for devices" not in runs[name].output:
            raise SystemExit(f"dra explain -A is wrong for {name}: {runs[name].output[:1000]}")
        if earlier:
            runs[f"earlier: {name}"] = measure([*earlier, *arguments], folder, 1)
    reference = runs["Jobs"].seconds
    lines = [[name, str(run), f"{run.seconds / reference:.1f}"] for name, run in runs.items()]
    head = ["", "processor time, memory", "time / Jobs"]
    table("dra explain -A: 100 waiting workloads on 1,000 nodes", head, lines)


def report_fabric(folder: Path, earlier: Sequence[str]) -> None:
    """Simulates one replica on nodes that share all devices, four for each node."""
    lines = []
    gpu = {"name": "gpu", "deviceClassName": builders.GPU}
    absent = gpu | {"name": "large", "selectors": builders.selectors("false")}
    requests = {
        "": builders.request("gpu"),
        ", firstAvailable": {"name": "gpu", "firstAvailable": [absent, gpu]},
    }
    for nodes, (name, request) in product((30, 300), requests.items()):
        items = [small_clusters.template(request), small_clusters.workload()]
        items += (item for number in range(nodes) for item in small_clusters.node(f"n{number}"))
        for number in range(nodes // 10):
            devices = (builders.device(f"gpu-{index}") for index in range(40))
            fabric = builders.resource_slice(f"fabric-{number}", *devices)
            del fabric["spec"]["nodeName"]
            fabric["spec"]["allNodes"] = True
            items.append(fabric)
        (folder / "fabric.json").write_text(json.dumps({"kind": "List", "items": items}))
        arguments = ["simulate", "-f", "fabric.json"]
        run = measure([*DRA, *arguments], folder, 3)
        if "1 of 1 replica would run" not in run.output:
            raise SystemExit(f"dra simulate is wrong beside a fabric: {run.output[:1000]}")
        lines.append([f"{nodes} nodes{name}", str(run)])
        if earlier:
            lines.append(["  earlier", str(measure([*earlier, *arguments], folder, 1))])
    table("dra simulate: one replica beside a fabric", ["", "processor time, memory"], lines)


def parse_all(served: Served) -> Iterator[tuple[str, Parsing]]:
    for kind in LARGE_KINDS:
        yield kind, served.parse_list(kind)
    if (served.folder / SNAPSHOT).exists():
        text = (served.folder / SNAPSHOT).read_bytes()
        yield SNAPSHOT, Parsing(served_clusters.parse_time([text]), len(text) / 2**20)


def best_of_rounds(
    served: Served, one_node: Served, progress: Progress
) -> tuple[dict[str, Run], dict[str, Run], dict[str, Parsing]]:
    """Returns the fixed cost for each source, each command's run, and the references.

    They take turns, because the speed of a virtual machine changes from minute to minute.
    """
    server, file = f"--kubeconfig={one_node.kubeconfig}", served.folder / "one-node.json"
    measure([*DRA, "snapshot", server, str(file)], served.folder, 1)
    # A command that reads a file does not load the client.
    start = {"server": [*DRA, "devices", server], "file": [*DRA, "devices", "-f", str(file)]}
    starts: dict[str, list[Run]] = {source: [] for source in start}
    runs: dict[str, Run] = {}
    parsed = dict(parse_all(served))
    for _ in range(3 if served.replay and served.size.nodes <= 100 else 1):
        for case in cases(served):
            progress.say(f"dra {case.arguments} …")
            starts[case.source].append(measure(start[case.source], served.folder, 1))
            run = measure_with_requests([*DRA, *case.arguments.split()], served)
            if case.expected not in run.output:
                end = run.output[-1000:]
                raise SystemExit(f"dra {case.arguments} lacks {case.expected!r}: {end}")
            runs[case.arguments] = min(run, runs.get(case.arguments, run))
        for name, parsing in parse_all(served):
            parsed[name] = min(parsing, parsed.get(name, parsing))
    return {source: min(found) for source, found in starts.items() if found}, runs, parsed


def rows(
    served: Served, one_node: Served, earlier: Sequence[str], progress: Progress
) -> Iterator[list[str]]:
    starts, runs, parsed = best_of_rounds(served, one_node, progress)
    for source, fixed in starts.items():
        yield [f"dra devices, 1 node from a {source}: the fixed cost", str(fixed), "", ""]
    for case in cases(served):
        run, fixed = runs[case.arguments], starts[case.source]
        time_ratio = (run.seconds - fixed.seconds) / sum(parsed[r].seconds for r in case.reads)
        memory_ratio = (run.mebibytes - fixed.mebibytes) / parsed["ResourceSlice"].mebibytes
        yield [f"dra {case.arguments}", str(run), f"{time_ratio:.1f}", f"{memory_ratio:.1f}"]
        if earlier:
            before = measure_with_requests([*earlier, *case.arguments.split()], served)
            answer = "the same answer" if before.output == run.output else "another answer"
            yield [f"  {earlier_release.COMMIT}: {answer}", str(before), "", ""]
    for name, parsing in parsed.items():
        yield [
            f"json.loads: {name}, {parsing.mebibytes:.1f} MiB",
            f"{parsing.seconds:.2f} s",
            "",
            "",
        ]
    if shutil.which("kubectl") and served.size.nodes <= KUBECTL_NODES:
        command = "kubectl get -A -o name resourceslices,resourceclaims,pods,nodes"
        progress.say(f"{command} …")
        yield [command, str(measure([*command.split(), "--cache-dir=."], served.folder, 1)), "", ""]


def report(served: Served, one_node: Served, earlier: Sequence[str], progress: Progress) -> None:
    os.environ["KUBECONFIG"] = str(served.kubeconfig)
    write_workloads(served.folder)
    lines = list(rows(served, one_node, earlier, progress))
    head = ["", "processor time, memory", "time / json.loads", "memory / slices"]
    table(f"{served}; load average {os.getloadavg()[0]:.1f}", head, lines)
    page = served.folder / "map.html"
    if page.exists() and shutil.which("chromium"):
        cells = [f"{seconds:.2f} s" for seconds in measure_page(page)]
        table("The page of dra devices --html", ["opens", "answers a search"], [cells])


def measure_page(page: Path) -> list[float]:
    """Returns the seconds until chromium has drawn the page, and the slowest of some searches."""
    flags = ["--headless", "--no-sandbox", "--disable-background-networking", "--disable-gpu"]
    flags += [f"--user-data-dir={page.parent}", "--window-size=1920,1080", "about:blank"]
    command = ["sh", "-c", 'exec chromium --remote-debugging-pipe "$@" 3<&0 4>&1 >/dev/null 2>&1']
    pipe = subprocess.PIPE
    with subprocess.Popen([*command, "sh", *flags], stdin=pipe, stdout=pipe, bufsize=0) as browser:
        session: dict[str, str] = {}

        def call(method: str, **params: Any) -> Any:
            assert browser.stdin
            assert browser.stdout
            request = {"id": 1, "method": method, "params": params, **session}
            browser.stdin.write(json.dumps(request).encode() + b"\0")
            received = iter(partial(browser.stdout.read, 1), b"")
            while "id" not in (answer := json.loads(b"".join(takewhile(b"\0".__ne__, received)))):
                pass
            return answer["result"]

        target = call("Target.createTarget", url="about:blank")
        session |= call("Target.attachToTarget", flatten=True, **target)
        time.sleep(3)  # the start of the browser does not count
        call("Page.navigate", url=page.as_uri())
        found = call("Runtime.evaluate", expression=USE_PAGE, awaitPromise=True, returnByValue=True)
        call("Browser.close")
    return [milliseconds / 1000 for milliseconds in found["result"]["value"]]


def main() -> int:
    clusters = served_clusters.chosen(CLUSTERS)
    progress = Progress()
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        # As after pip install, dra has its bytecode from the second run on.
        os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
        os.environ["PYTHONPYCACHEPREFIX"] = str(folder / "bytecode")
        earlier: Sequence[str] = ()
        if earlier_release.COMMIT:
            earlier = earlier_release.program(earlier_release.unpack(folder), "dra_cli")
        if not os.environ.get("CLUSTERS"):
            report_start(folder, earlier)
            report_fabric(folder, earlier)
            report_waiting(folder, earlier, progress)
        with served_clusters.serve("1", progress) as one_node:
            for cluster in clusters:
                with served_clusters.serve(cluster, progress, has_events=True) as served:
                    report(served, one_node, earlier, progress)
    return 0


if __name__ == "__main__":
    sys.exit(main())
