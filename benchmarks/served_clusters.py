"""Serves the objects of ``gpu_cluster``, and measures what ``json.loads`` needs for them."""

from __future__ import annotations

import gc
import json
import os
import re
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlencode

import gpu_cluster
from gpu_cluster import Size, path_of
from gpu_fleet import JSON
from replay_server import ReplayServer

from dra_sandbox.sandbox import Sandbox
from dra_testing.operator.bulk_objects import Requests
from testcluster import processes, start
from testcluster.api import Api
from testcluster.progress import Progress
from testcluster.record import Options

#: The kinds that make up nearly all bytes.
LARGE_KINDS = ("ResourceSlice", "ResourceClaim", "Pod", "Node")
_CLUSTER = re.compile(r"(?P<nodes>[1-9][0-9]*)(?P<mig>-mig)?((?P<real>-real)|(?P<quotas>-quotas))?")


class Parsing(NamedTuple):
    seconds: float
    mebibytes: float


@dataclass(frozen=True)
class Served:
    size: Size
    api: Api
    kubeconfig: Path
    #: For the files of a benchmark.
    folder: Path
    #: None for a real API server.
    replay: ReplayServer | None = None
    #: The processes of a real API server and its etcd.
    pids: tuple[int, ...] = ()

    def __str__(self) -> str:
        return f"{self.size}, {'replayed' if self.replay else 'kube-apiserver'}"

    def parse_list(self, kind: str) -> Parsing:
        """Lists all objects of a kind in small pages, with which ``json.loads`` is quickest."""
        seconds = 0.0
        length = 0
        query = {"limit": "100"}
        with closing(self.api.connect(timeout=300)) as connection:
            while query.get("continue") != "":
                connection.request("GET", f"{path_of(kind)}?{urlencode(query)}")
                text = connection.getresponse().read()
                seconds += parse_time([text])
                length += len(text)
                token = re.search(rb'"continue":"([^"]+)"', text[:2000])
                query["continue"] = token[1].decode() if token else ""
        return Parsing(seconds, length / 2**20)


def parse_time(texts: Iterable[bytes]) -> float:
    """Returns the processor seconds of ``json.loads``, without garbage collection."""
    gc.disable()
    begun = time.thread_time()
    for text in texts:
        json.loads(text)
    seconds = time.thread_time() - begun
    gc.enable()
    return seconds


def chosen(default: str) -> list[str]:
    """Returns the clusters that the variable CLUSTERS names."""
    names = (os.environ.get("CLUSTERS") or default).replace(",", " ").split()
    for name in names:
        if not _CLUSTER.fullmatch(name):
            form = "NODES[-mig][-real|-quotas]"
            raise SystemExit(f"CLUSTERS: {name!r} is not {form}, such as 100-mig")
    return names


@contextmanager
def serve(name: str, progress: Progress, *, has_events: bool = False) -> Iterator[Served]:
    match = _CLUSTER.fullmatch(name)
    assert match
    size = Size(int(match["nodes"]), bool(match["mig"]), has_events, bool(match["quotas"]))
    progress.say(f"making {size} …")
    with tempfile.TemporaryDirectory() as folder:
        if match["real"]:
            yield from _real(size, Path(folder), progress)
        else:
            yield from _replayed(size, Path(folder))


def _replayed(size: Size, folder: Path) -> Iterator[Served]:
    with Sandbox.start(f"bench-{os.getpid()}-{size.nodes}") as sandbox:
        behind = Api(sandbox.url)
        with ReplayServer(gpu_cluster.objects(size), behind) as replay:
            for namespace in replay.objects["Namespace"]:  # for the Events that a program writes
                metadata = {"name": namespace.fields["metadata.name"]}
                behind.ok("POST", path_of("Namespace"), {"metadata": metadata})
            kubeconfig = folder / "kubeconfig"
            kubeconfig.write_text(sandbox.kubeconfig.read_text().replace(sandbox.url, replay.url))
            yield Served(size, Api(replay.url), kubeconfig, folder, replay)


def _real(size: Size, folder: Path, progress: Progress) -> Iterator[Served]:
    options = Options(f"bench{os.getpid()}", without=("kube-controller-manager", "kube-scheduler"))
    cluster = start.up(options, progress, owner=os.getpid())
    try:
        with closing(Requests(cluster)) as requests:
            _create_all(requests, size, progress)
        files = map(cluster.layout.pid_file, ("kube-apiserver", "etcd"))
        pids = tuple(found.pid for found in map(processes.read_pid_file, files) if found)
        yield Served(size, cluster.client, cluster.kubeconfig, folder, pids=pids)
    finally:
        start.down(options.name, progress)


def _create_all(requests: Requests, size: Size, progress: Progress) -> None:
    real_uids: dict[str, str] = {}

    def create(item: JSON) -> None:
        metadata = item["metadata"]
        status = item.get("status", {})
        for reference in (*metadata.get("ownerReferences", ()), *status.get("reservedFor", ())):
            reference["uid"] = real_uids.get(reference["uid"], reference["uid"])
        uid = metadata.pop("uid")
        del metadata["resourceVersion"], metadata["managedFields"]
        path = path_of(item["kind"], metadata.get("namespace", ""))
        real_uids[uid] = requests.send("POST", path, item)["metadata"]["uid"]
        if item["kind"] == "Node":  # admission has tainted it as not ready
            requests.send("PATCH", f"{path}/{metadata['name']}", {"spec": {"taints": None}})
        elif status:
            requests.send("PATCH", f"{path}/{metadata['name']}/status", {"status": status})

    items = list(gpu_cluster.objects(size))
    for kind, (_, plural) in gpu_cluster.KINDS.items():
        with progress.step(f"creating {plural}"):
            requests.each(create, (item for item in items if item["kind"] == kind))
