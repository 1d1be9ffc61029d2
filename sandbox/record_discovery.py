"""Records the resources of real API servers.

    PYTHONPATH=tests/cluster python sandbox/record_discovery.py [VERSION]...

Starts a control plane of each version (see ``tests/cluster/README.md``) with default feature gates
and writes ``dra_sandbox/apiserver/data/discovery-MINOR.json.xz``: the version, the aggregated
discovery documents of ``/api`` and ``/apis``, and the table columns of each resource.
"""

from __future__ import annotations

import json
import lzma
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from dra_core.schema.servers import SANDBOX_VERSIONS
from testcluster import start, versions
from testcluster.cluster import Cluster
from testcluster.progress import Progress
from testcluster.record import Options

DATA = Path(__file__).parent / "dra_sandbox/apiserver/data"
AGGREGATED = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"

JSON = dict[str, Any]


def get(cluster: Cluster, path: str, accept: str = "application/json") -> Any:
    return cluster.client.ok("GET", path, headers={"Accept": accept})


def lists(document: JSON, root: str) -> Iterator[tuple[str, str]]:
    for group in document["items"]:
        name = group["metadata"].get("name", "")
        for version in group["versions"]:
            prefix = f"{name}/{version['version']}".lstrip("/")
            for resource in version["resources"]:
                if "list" in resource["verbs"]:
                    key = f"{prefix}/{resource['resource']}"
                    yield key, f"{root}/{key}"


def record(cluster: Cluster) -> JSON:
    core, groups = (get(cluster, path, AGGREGATED) for path in ("/api", "/apis"))
    found = [*lists(core, "/api"), *lists(groups, "/apis")]
    tables = {key: get(cluster, f"{path}?limit=1", TABLE) for key, path in found}
    return {
        "api": core,
        "apis": groups,
        "columns": {key: table["columnDefinitions"] for key, table in tables.items()},
        "version": get(cluster, "/version"),
    }


def main() -> None:
    for number in sys.argv[1:] or SANDBOX_VERSIONS:
        options = Options(name="discovery", version=versions.find(number).number, gates="none")
        cluster = start.up(options, Progress())
        try:
            text = json.dumps(record(cluster), separators=(",", ":"), sort_keys=True)
        finally:
            start.down(cluster.name, Progress())
        minor = number.split(".")[1]
        (DATA / f"discovery-{minor}.json.xz").write_bytes(lzma.compress(text.encode(), preset=9))


if __name__ == "__main__":
    main()
