"""Objects that a current API server would not return, from a fake API server of Kubernetes 1.34."""

from __future__ import annotations

import contextlib
import copy
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from dra_testing.api.api_server_134 import JSON, ApiServer134
from dra_testing.operator.operator_process import Operator
from testcluster.polling import wait_for

DRIVER = "gpu.example.com"
TIME = "2026-01-01T00:00:00Z"
#: JSON of each type, and times that Python cannot represent.
VALUES: tuple[Any, ...] = (
    *(None, True, -(2**63), 2**63, 1.5, "", "x", [], [None], ["x"], {}, {"x": None}),
    *("0000-12-31T23:00:00Z", "10000-01-01T00:59:59Z"),
)
#: Fields that identify an object.
IDENTITY = [("metadata",), *(("metadata", name) for name in ("name", "namespace", "uid"))]


@contextlib.contextmanager
def evicting(folder: Path, **objects: list[JSON]) -> Iterator[tuple[ApiServer134, Operator]]:
    server = ApiServer134(folder, **objects)
    flags = ("--mode=evict", "--no-leader-election", "--pool-share=1")
    try:
        with Operator(None, folder / "log", *flags, account=server.kubeconfig) as operator:
            yield server, operator
            assert operator.stop() == 0
    finally:
        server.close()


def metadata(name: str, **more: Any) -> JSON:
    found = {"name": name, "uid": f"uid-{name}", "resourceVersion": "1", "creationTimestamp": TIME}
    return found | more


def owned(name: str, owner: str) -> JSON:
    reference = {"apiVersion": "v1", "kind": "Pod", "name": owner, "uid": f"uid-{owner}"}
    return metadata(name, namespace="ns", ownerReferences=[{**reference, "controller": True}])


def a_pod(name: str, claim: str = "none", priority: int = 3) -> JSON:
    spec = {
        "nodeName": "n",
        "priority": priority,
        "schedulingGroup": {"podGroupName": "g"},
        "resourceClaims": [{"name": "x", "resourceClaimName": claim}, {"name": "y"}],
    }
    status = {
        "phase": "Pending",
        "startTime": TIME,
        "resourceClaimStatuses": [{"name": "y", "resourceClaimName": "z"}],
        "extendedResourceClaimStatus": {"resourceClaimName": "q"},
    }
    return {"metadata": owned(name, "a"), "spec": spec, "status": status}


def a_terminating_pod(name: str) -> JSON:
    deletion = {"deletionTimestamp": TIME, "deletionGracePeriodSeconds": 30, "finalizers": ["a/b"]}
    name = f"terminating-{name}"
    return {**a_pod(name), "metadata": owned(name, "a") | deletion}


def a_claim(name: str, device: str = "dev-0", pod: str = "none") -> JSON:
    toleration = {"key": "k", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 3}
    where = {"driver": DRIVER, "pool": "n", "device": device}
    result = {"request": "r", **where, "tolerations": [toleration], "bindingConditions": ["a/b"]}
    condition = {"type": "a/b", "status": "False", "lastTransitionTime": TIME}
    status = {
        "allocation": {"allocationTimestamp": TIME, "devices": {"results": [result]}},
        "devices": [{**where, "conditions": [condition]}],
        "reservedFor": [{"resource": "pods", "name": pod, "uid": f"uid-{pod}"}],
    }
    return {"metadata": owned(name, pod), "spec": {}, "status": status}


def a_rule(name: str, **selector: Any) -> JSON:
    taint = {"key": "k", "value": "v", "effect": "NoExecute", "timeAdded": TIME}
    return {
        "metadata": metadata(name, generation=1),
        "spec": {"deviceSelector": selector, "taint": taint},
    }


def a_held_rule(name: str) -> JSON:
    condition = {"type": "EvictionInProgress", "status": "True", "reason": "Held"}
    rule = a_rule(name, driver=DRIVER, pool="n", device="dev-0")
    rule["metadata"]["annotations"] = {"dragoman/confirmed": "true"}
    return rule | {"status": {"conditions": [{**condition, "lastTransitionTime": TIME}]}}


def a_slice(name: str) -> JSON:
    taint = {"key": "k", "effect": "NoExecute", "timeAdded": TIME}
    pool = {"name": name, "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": DRIVER, "pool": pool, "devices": [{"name": "d", "taints": [taint]}]}
    return {"metadata": metadata(name), "spec": spec}


def paths(data: Any, parent: tuple[Any, ...] = ()) -> Iterator[tuple[Any, ...]]:
    """Of all fields and list items."""
    parts = data.items() if isinstance(data, dict) else enumerate(data)
    for key, part in parts:
        yield (*parent, key)
        if isinstance(part, dict | list):
            yield from paths(part, (*parent, key))


def variants(create: Callable[[str], JSON]) -> Iterator[JSON]:
    """One object for each field and value."""
    for number, path in enumerate(path for path in paths(create("x")) if path not in IDENTITY):
        for other, value in enumerate(VALUES):
            found = copy.deepcopy(create(f"variant-{number}-{other}"))
            part = found
            for key in path[:-1]:
                part = part[key]
            part[path[-1]] = value
            yield found


@pytest.mark.slow
def test_no_value_of_any_field_affects_other_objects(tmp_path: Path) -> None:
    with evicting(
        tmp_path,
        pods=[*variants(a_pod), *variants(a_terminating_pod), a_pod("tainted", "last")],
        resourceclaims=[*variants(a_claim), a_claim("last", "dev-1", "tainted")],
        resourceslices=[*variants(a_slice)],
        devicetaintrules=[*variants(a_held_rule), a_rule("last", driver=DRIVER, device="dev-1")],
    ) as (server, operator):
        wait_for("the pod is evicted", lambda: "tainted" in server.evicted(), timeout=60)
        assert operator.get("/healthz")[0] == 200
        assert "unexpected_errors_total" not in operator.get("/metrics")[1]


#: Selectors that 1.34 supports and the operator does not.
UNSUPPORTED: dict[str, dict[str, Any]] = {
    "class": {"deviceClassName": "old-gpus"},
    "expression": {"selectors": [{"cel": {"expression": "false"}}]},
    "both": {"driver": DRIVER, "deviceClassName": "old-gpus", "selectors": []},
}


def test_rules_with_unsupported_selectors_evict_no_pods_and_are_reported(tmp_path: Path) -> None:
    with evicting(
        tmp_path,
        # The lower priority would be evicted first.
        pods=[a_pod("other", "c", priority=-1), a_pod("tainted", "d")],
        resourceclaims=[a_claim("c", "dev-0", "other"), a_claim("d", "dev-1", "tainted")],
        devicetaintrules=[
            *(a_rule(name, **selector) for name, selector in UNSUPPORTED.items()),
            a_rule("supported", device="dev-1"),
        ],
    ) as (server, _):
        wait_for("the supported rule evicts", lambda: "tainted" in server.evicted())
        wait_for("an Event for each other rule", lambda: len(reports(server)) == len(UNSUPPORTED))
    assert server.evicted() == {"tainted"}
    for name, selector in UNSUPPORTED.items():
        for field in selector.keys() - {"driver"}:
            assert f"deviceSelector.{field}" in reports(server)[name]


def test_an_unsupported_rule_is_reported_whatever_its_name(tmp_path: Path) -> None:
    """The operator's own rules, which it does not report, have names that begin like this one."""
    rule = a_rule("dragoman-test", driver=DRIVER, pool="n", device="dev-0")
    rule["spec"]["nodeSelector"] = {}
    with evicting(
        tmp_path,
        pods=[a_pod("other", "c", priority=-1), a_pod("tainted", "d")],
        resourceclaims=[a_claim("c", "dev-0", "other"), a_claim("d", "dev-1", "tainted")],
        devicetaintrules=[rule, a_rule("supported", device="dev-1")],
    ) as (server, _):
        wait_for("the supported rule evicts", lambda: "tainted" in server.evicted())
        assert "nodeSelector" in wait_for("an Event", lambda: reports(server)["dragoman-test"])
    assert server.evicted() == {"tainted"}


def reports(server: ApiServer134) -> dict[str, str]:
    """Notes of the Events about unsupported rules, by rule."""
    return {
        name: note
        for reason, name, note in server.events()
        if reason == "DeviceTaintRuleNotSupported"
    }
