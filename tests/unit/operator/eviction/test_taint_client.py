"""Before an eviction, the rule or slice is read again: a taint that is gone evicts nobody."""

import datetime as dt

import pytest

from dra_core.control.eviction import Cause
from dra_core.errors import ApiNotFound
from dra_core.model.devices import DeviceId
from dra_core.pools import taints
from dra_core.wire import reduced
from dra_operator.eviction.taint_client import TaintClient
from dra_testing.objects import builders

GROUP = "/apis/resource.k8s.io/v1"
DEVICE = DeviceId("gpu.example.com", "node", "gpu-0")
SINCE = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
TAINT = {"key": "example.com/bad", "effect": "NoExecute", "timeAdded": "2026-01-01T00:00:00Z"}


def rule(uid="u", taint=TAINT, **selector):
    return builders.taint_rule("source", DEVICE._asdict() | selector, taint, uid=uid)


def resource_slice(
    name="source", *, uid="u", count=1, pool="node", device="gpu-0", taints=(TAINT,)
):
    spec = {
        "driver": DEVICE.driver,
        "pool": {"name": pool, "generation": 1, "resourceSliceCount": count},
        "devices": [{"name": device, "taints": list(taints)}],
    }
    kind = {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice"}
    return kind | {"metadata": {"name": name, "uid": uid}, "spec": spec}


class Api:
    def __init__(self, *objects):
        self.objects = {f"{GROUP}/{o['kind'].lower()}s/{o['metadata']['name']}": o for o in objects}

    def request(self, method, path):
        assert method == "GET"
        if path not in self.objects:
            raise ApiNotFound(path)
        return self.objects[path]

    def pages(self, path, query):
        assert path == f"{GROUP}/resourceslices"
        assert query["fieldSelector"] == "spec.driver=gpu.example.com"
        return [{"items": list(self.objects.values())}]


def has_taint(taint, *objects):
    client = TaintClient(Api(*objects), lambda plural: f"{GROUP}/{plural}")
    return client.has_taint(Cause("claim", DEVICE, taint, 0))


@pytest.mark.parametrize(
    ("objects", "expected"),
    [
        pytest.param([rule()], True, id="unchanged"),
        pytest.param([rule(device=None)], True, id="whole pool"),
        pytest.param([], False, id="deleted"),
        pytest.param([rule(uid="v")], False, id="recreated"),
        pytest.param([rule(taint=TAINT | {"effect": "None"})], False, id="other taint"),
        pytest.param([rule(device="gpu-1")], False, id="other device"),
    ],
)
def test_a_rule_is_read_again(objects, expected):
    taint = taints.rule_taint(reduced.rule(rule()), SINCE)
    assert has_taint(taint, *objects) is expected


@pytest.mark.parametrize(
    ("objects", "expected"),
    [
        pytest.param([resource_slice()], True, id="unchanged"),
        pytest.param([resource_slice(taints=[])], False, id="taint removed"),
        pytest.param([resource_slice(device="gpu-1")], False, id="other device"),
        pytest.param([resource_slice(uid="v")], False, id="recreated"),
        pytest.param([], False, id="deleted"),
        pytest.param([resource_slice("b", device="gpu-1")], False, id="device removed"),
        pytest.param([resource_slice("b", device="gpu-1", count=2)], True, id="being rewritten"),
        pytest.param([resource_slice("b", count=2, taints=[])], False, id="rewritten"),
        pytest.param(
            [resource_slice("b", count=3, taints=[]), resource_slice("c", device="gpu-1", count=3)],
            False,
            id="rewritten in one of several slices",
        ),
        pytest.param(
            [resource_slice("b", device="gpu-1", count=2, pool="other")], False, id="other pool"
        ),
    ],
)
def test_a_slice_is_read_again(objects, expected):
    (taint,) = taints.pool_taints([reduced.resource_slice(resource_slice())], None, SINCE)["gpu-0"]
    assert has_taint(taint, *objects) is expected
