"""The sandbox's API server responds to random requests like kube-apiserver 1.36 to 1.38.

A failure prints the seed; set it as ``DRAGOMAN_SEED`` to repeat the run.
``dra_testing/differential/api_pair.py`` lists known differences.
"""

from __future__ import annotations

import json
import os
import random
import secrets
import time
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from typing import Final

import pytest

from dra_sandbox.apiserver.patches import merge
from dra_testing.api.embedded_api import serve
from dra_testing.differential.api_pair import ALLOWED, Allowed, Differences, Pair, Server
from dra_testing.differential.api_requests import SELECTORS, Request, Requests, Resource, resources
from dra_testing.differential.claim_objects import Maker
from dra_testing.plugins.soak import FACTOR
from dra_testing.plugins.suites import on_version
from testcluster import start
from testcluster.errors import ApiError
from testcluster.fixtures import unique_name
from testcluster.polling import wait_for
from testcluster.progress import Progress
from testcluster.record import Options

pytestmark = pytest.mark.control_plane

COUNT: Final = 100 * FACTOR
SEED: Final = os.environ.get("DRAGOMAN_SEED") or secrets.token_hex(4)
#: Requests until watches are compared and all objects are deleted.
_ROUND: Final = 50
#: They would change the objects of the real server only.
_WITHOUT: Final = ("kube-scheduler", "kube-controller-manager")
#: This plugin taints new nodes until the node lifecycle controller finds them ready. The sandbox
#: has neither: its nodes are ready when their kubelet registers them.
_FLAGS: Final = {"kube-apiserver": ("--disable-admission-plugins=TaintNodesByCondition",)}

Servers = tuple[int, Server, Server]


@pytest.fixture(scope="module", params=["1.37.2", on_version("1.36.3"), on_version("1.38.0")])
def servers(request: pytest.FixtureRequest) -> Iterator[Servers]:
    """A minor version, a real API server, and that of the sandbox."""
    options = Options(
        name=unique_name("a"), version=request.param, gates="none", without=_WITHOUT, flags=_FLAGS
    )
    cluster = start.up(options, Progress(), owner=os.getpid())
    minor = int(request.param.split(".")[1])
    try:
        account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}}
        cluster.api("POST", "/api/v1/namespaces/default/serviceaccounts", account)
        with (
            serve(minor, DRADeviceTaintRules=True) as embedded,
            closing(Server(cluster.client)) as real,
            closing(Server(embedded)) as ours,
        ):
            yield minor, real, ours
    finally:
        start.down(cluster.name, Progress())


@pytest.mark.soak
@pytest.mark.parametrize("name", resources(37))
def test_random_requests_get_the_same_answers(servers: Servers, name: str) -> None:
    minor, real, ours = servers
    if name not in resources(minor):
        path = resources(37)[name].path
        assert [server.api.call("GET", path).code for server in (real, ours)] == [404, 404]
        return
    if name.startswith("events"):  # a starting API server may record one about its own Service
        real.api.ok("DELETE", "/api/v1/namespaces/default/events")
    found = compared(Pair(real, ours, resources(minor)[name]), resources(minor)[name], COUNT)
    assert not found, f"DRAGOMAN_SEED={SEED}: {len(found)} of {COUNT}\n" + "\n".join(found[:5])


def test_an_apply_that_changes_nothing_is_not_written_a_second_later(servers: Servers) -> None:
    minor, real, ours = servers
    nodes = resources(minor)["nodes"]
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "one", "finalizers": []}}
    node["spec"] = {"unschedulable": True}
    request = Request("PATCH", f"{nodes.path}/one", {"fieldManager": "a"}, node, "apply")
    pair = Pair(real, ours, nodes)
    assert pair.send(request) == {}
    time.sleep(1)
    assert pair.send(request) == {}


def test_a_field_that_is_dropped_from_a_slice_counts_as_a_change(servers: Servers) -> None:
    minor, real, ours = servers
    slices = resources(minor)["resourceslices"]
    pool = {"name": "p", "generation": 1, "resourceSliceCount": 1}
    device = {"name": "d", "attributes": {"tags": {"string": "a"}}}
    spec = {"driver": "gpu.example.com", "pool": pool, "allNodes": True, "devices": [device]}
    pair = Pair(real, ours, slices)
    body = {"metadata": {"name": "gated"}, "spec": spec}
    assert pair.send(Request("POST", slices.path, {}, body)) == {}
    # Each version ignores the field of the other one, and drops its own.
    gated = {"skipNodeOperations": ["*"]}
    mapped = {"nodeAllocatableResourceMappings": {"cpu": {"allocationMultiplier": "1"}}}
    patch = {"spec": {**gated, "devices": [device | mapped]}}
    assert pair.send(Request("PATCH", f"{slices.path}/gated", {}, patch, "merge")) == {}
    assert pair.send(Request("DELETE", f"{slices.path}/gated", {})) == {}


def test_an_apply_adds_an_empty_list_to_a_custom_resource(servers: Servers) -> None:
    texts = {"type": "array", "items": {"type": "string"}}
    rows = {"type": "array", "items": {"type": "object", "properties": {"tags": texts}}}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"rows": rows}}}
    spec = {
        "group": "example.com",
        "names": {"kind": "Table", "plural": "tables"},
        "scope": "Cluster",
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    definition = {"metadata": {"name": "tables.example.com"}, "spec": spec}
    path = "/apis/example.com/v1/tables"
    table = {"apiVersion": "example.com/v1", "kind": "Table", "metadata": {"name": "t"}}
    without: dict[str, list[str]] = {}
    for api in (server.api for server in servers[1:]):
        api.ok("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
        wait_for("tables are served", partial(api.ok, "GET", path), forgiving=(ApiError,))
        for row in (without, without | {"tags": []}):
            body = {**table, "rows": [row]}
            found = api.ok("PATCH", f"{path}/t", body, patch="apply", fieldManager="a")
            assert found["rows"] == [row]


def test_a_wrong_implementation_is_found(servers: Servers, monkeypatch: pytest.MonkeyPatch) -> None:
    minor, real, ours = servers
    monkeypatch.setattr(merge, "merge_patch", lambda current, patch: {**current, **patch})
    resource = resources(minor)["configmaps"]
    assert compared(Pair(real, ours, resource), resource, 150)


@pytest.mark.parametrize("allowed", ALLOWED, ids=lambda allowed: allowed.reason[:40])
def test_an_allowed_difference_still_exists(servers: Servers, allowed: Allowed) -> None:
    minor, real, ours = servers
    path = allowed.requests[0].path
    if path not in {resource.path for resource in resources(minor).values()}:
        return
    pair = Pair(real, ours, Resource(path, Maker.claim))
    try:
        differences = [pair.send(request) for request in allowed.requests]
        assert bool(differences[-1]) == (allowed.until is None or minor < allowed.until)
    finally:
        pair.reset()


def compared(pair: Pair, resource: Resource, count: int) -> list[str]:
    """The differences of each request, after which all objects are deleted."""
    maker = Maker(random.Random(f"{SEED}{resource.path}"))
    requests, found = Requests(maker, resource), []
    for number in range(1, count + 1):
        request = requests.next(pair.live)
        differences = pair.send(request)
        if differences:
            found.append(f"{request}\n{described(differences)}")
        elif number % _ROUND == 0:
            selector = {"labelSelector": maker.rng.choice(SELECTORS)} if maker.maybe() else {}
            watch = Request("GET", resource.path, {"watch": "1", **selector})
            if differing := pair.events(selector):
                found.append(f"{watch}\n{described(differing)}")
        if differences or number % _ROUND == 0:
            pair.reset()
    return found


def described(differences: Differences) -> str:
    return "\n".join(
        f"  {path}\n    real {json.dumps(real)[:500]}\n    ours {json.dumps(ours)[:500]}"
        for path, (real, ours) in differences.items()
    )
