"""Random requests like those of kubectl, kopf and dragoman.

Each request is sent to two API servers. Values that differ between the servers, such as UIDs and
resource versions, are added when the request is sent: see :class:`Request`.
"""

from __future__ import annotations

import copy
import json
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any, Final

from dra_testing.differential import slice_objects
from dra_testing.differential.claim_objects import TIMES, Maker

JSON = dict[str, Any]
NAMES: Final = ["one", "two"]
MANAGERS: Final = ["kubectl", "kopf", "driver"]
LABELS: Final = {"app": ["a", "b"], "tier": ["x", "y"], "e.x/z": [""]}
SELECTORS: Final = ["app=a", "app!=a", "tier", "!tier", "app in (a,b),tier=x", "tier notin (x)"]
FINALIZERS: Final = ["example.com/a", "example.com/b"]
_WRONG_METADATA: Final[list[JSON]] = [
    {"name": "other"}, {"resourceVersion": "1"}, {"uid": "other"}, {"namespace": "other"},
    {"labels": {"a": "b c"}}, {"annotations": {"a b": "c"}}, {"finalizers": ["a b"]},
]  # fmt: skip


@dataclass(frozen=True)
class Request:
    """A request that can be sent to both servers.

    ``patch`` is the kind of a PATCH: merge, json, strategic or apply. With ``onto_live`` the server
    gets its own current object with the sections of ``body`` replaced, as from a client that reads,
    changes and writes an object. With ``stale`` this object has an old resourceVersion. With
    ``spaced`` the JSON contains white space.
    """

    method: str
    path: str
    query: dict[str, str] = field(default_factory=dict)
    body: Any = None
    patch: str = ""
    onto_live: bool = False
    stale: bool = False
    spaced: bool = False

    @property
    def name(self) -> str:
        if self.method != "POST":
            return self.path.removesuffix("/status").rpartition("/")[2]
        metadata = self.body.get("metadata")
        return str(metadata.get("name")) if isinstance(metadata, dict) else ""

    def __str__(self) -> str:
        query = "&".join(f"{key}={value}" for key, value in self.query.items())
        notes = " (onto the live object)" * self.onto_live + " (stale)" * self.stale
        body = "" if self.body is None else f" {json.dumps(self.body)}"
        return f"{self.method} {self.path}?{query} {self.patch}{notes}{body}"


@dataclass(frozen=True)
class Resource:
    """A resource: its path, and functions that create random objects and their status."""

    path: str
    make: Callable[[Maker], JSON]
    status: Callable[[Maker, JSON], JSON] | None = None
    fields: tuple[str, ...] = ("metadata.name=one", "metadata.name!=one")


def _object(api_version: str, kind: str, **sections: Any) -> JSON:
    return {"apiVersion": api_version, "kind": kind, "metadata": {}, **sections}


def _config_map(maker: Maker) -> JSON:
    values = {key: maker.rng.choice("12") for key in "abc" if maker.maybe()}
    sections = {"data": values} if maker.maybe(0.9) else {"binaryData": {"z": "AAE="}}
    return _object("v1", "ConfigMap", **sections)


def _event(maker: Maker) -> JSON:
    involved = {"apiVersion": "v1", "kind": "Pod", "name": "p", "namespace": "default"}
    event = _object("v1", "Event", involvedObject=involved, reason=maker.rng.choice(["Up", "Down"]),
                    type=maker.rng.choice(["Normal", "Warning"]), message="words",
                    source={"component": "kopf"})  # fmt: skip
    if maker.maybe():
        event |= {
            "count": maker.rng.randint(1, 3),
            "firstTimestamp": TIMES[0],
            "lastTimestamp": TIMES[1],
        }
    return event


def _lease(maker: Maker) -> JSON:
    spec: JSON = {"holderIdentity": maker.rng.choice("ab"), "leaseDurationSeconds": 15}
    if maker.maybe():
        spec["renewTime"] = f"2026-01-02T03:04:0{maker.rng.randint(0, 9)}.000000Z"
        spec["leaseTransitions"] = maker.rng.randint(0, 2)
    return _object("coordination.k8s.io/v1", "Lease", spec=spec)


def _taint(maker: Maker) -> JSON:
    taint = {"key": maker.rng.choice(["e.x/a", "e.x/b"]), "effect": "NoSchedule"}
    return taint | ({"value": "v"} if maker.maybe() else {})


def _node(maker: Maker) -> JSON:
    spec: JSON = {"unschedulable": True} if maker.maybe(0.3) else {}
    if maker.maybe():
        spec["taints"] = list(
            {taint["key"]: taint for taint in maker.some(lambda: _taint(maker))}.values()
        )
    return _object("v1", "Node", spec=spec)


def _condition(maker: Maker, kind: str) -> JSON:
    return {"type": kind, "status": maker.rng.choice(["True", "False"]), "reason": "R",
            "lastTransitionTime": TIMES[0]}  # fmt: skip


def _conditions(maker: Maker) -> list[JSON]:
    kinds = maker.rng.sample(["Ready", "MemoryPressure", "e.x/Other"], maker.rng.randint(0, 3))
    return [_condition(maker, kind) for kind in kinds]


def _node_status(maker: Maker, _: JSON) -> JSON:
    status: JSON = {"conditions": _conditions(maker)}
    if maker.maybe():
        status["capacity"] = {"cpu": maker.rng.choice(["2", "1500m"]), "memory": "1024Mi"}
    if maker.maybe(0.3):
        status["addresses"] = [{"type": "InternalIP", "address": "10.0.0.1"}]
    return status


def _container(maker: Maker, name: str) -> JSON:
    container: JSON = {"name": name, "image": maker.rng.choice(["busybox", "busybox:1"])}
    if maker.maybe():
        container["command"] = ["sleep", "60"]
    if maker.maybe(0.4):
        container["env"] = [{"name": "A", "value": "1"}, {"name": "B", "value": ""}]
    if maker.maybe(0.4):
        container["ports"] = [{"containerPort": 80}, {"containerPort": 80, "protocol": "UDP"}]
    if maker.maybe(0.4):
        container["resources"] = {"limits": {"cpu": "0.5"}, "claims": [{"name": "gpu"}]}
    return container


def _pod(maker: Maker) -> JSON:
    spec: JSON = {
        "automountServiceAccountToken": False,
        "containers": [_container(maker, name) for name in "ab"[: maker.rng.randint(1, 2)]],
        "resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "gpu"}],
    }
    if maker.maybe(0.3):
        spec["nodeSelector"] = {"zone": "a"}
    if maker.maybe(0.3):
        spec["tolerations"] = [{"key": "e.x/a", "operator": "Exists"}]
    if maker.maybe(0.3):
        spec["volumes"] = [{"name": "v"}, {"name": "w", "configMap": {"name": "c"}}]
    if maker.maybe(0.3):
        spec["terminationGracePeriodSeconds"] = maker.rng.choice([0, 5])
    return _object("v1", "Pod", spec=spec)


def _pod_status(maker: Maker, _: JSON) -> JSON:
    status: JSON = {
        "phase": maker.rng.choice(["Pending", "Running"]),
        "conditions": _conditions(maker),
    }
    if maker.maybe():
        status["podIP"] = "10.0.0.2"
    return status


def _claim_status(maker: Maker, claim: JSON) -> JSON:
    """Its times of allocation have no fractions of a second: see ``ALLOWED`` in ``api_pair.py``."""
    requests = claim["spec"]["devices"].get("requests") or []
    status = maker.status({"spec": {"devices": {"requests": requests}}})
    if "allocationTimestamp" in status["allocation"]:
        status["allocation"]["allocationTimestamp"] = TIMES[0]
    return status


def _slice(minor: int) -> Callable[[Maker], JSON]:
    return lambda maker: slice_objects.valid_slice(maker.rng, minor)


def _rule(maker: Maker) -> JSON:
    """Its time has no fractions of a second: see ``ALLOWED`` in ``api_pair.py``."""
    rule = maker.rule()
    if "timeAdded" in rule["spec"]["taint"]:
        rule["spec"]["taint"]["timeAdded"] = TIMES[0]
    return rule


def _rule_status(maker: Maker, _: JSON) -> JSON:
    return {"conditions": [maker.condition("EvictionInProgress")]} if maker.maybe(0.8) else {}


def resources(minor: int) -> dict[str, Resource]:
    """Resources by name, with objects that are valid for the minor version."""
    dra = "/apis/resource.k8s.io/v1"
    found = {
        "configmaps": Resource("/api/v1/namespaces/default/configmaps", _config_map),
        "events": Resource("/api/v1/namespaces/default/events", _event,
                           fields=("involvedObject.name=p", "type=Warning", "reason!=Up")),
        "leases": Resource("/apis/coordination.k8s.io/v1/namespaces/default/leases", _lease),
        "nodes": Resource("/api/v1/nodes", _node, _node_status,
                          fields=("metadata.name=one", "spec.unschedulable=true")),
        "pods": Resource("/api/v1/namespaces/default/pods", _pod, _pod_status,
                         fields=("spec.nodeName=", "status.phase=Running", "status.phase!=Failed")),
        "resourceclaims": Resource(f"{dra}/namespaces/default/resourceclaims",
                                   Maker.claim, _claim_status),
        "resourceslices": Resource(f"{dra}/resourceslices", _slice(minor),
                                   fields=("spec.driver=gpu.example.com", "spec.nodeName=node-1")),
        "deviceclasses": Resource(f"{dra}/deviceclasses", Maker.device_class),
    }  # fmt: skip
    if minor >= 37:
        found["devicetaintrules"] = Resource(f"{dra}/devicetaintrules", _rule, _rule_status)
    return found


class Requests:
    """Creates random requests for the current objects of one resource."""

    def __init__(self, maker: Maker, resource: Resource) -> None:
        self._maker = maker
        self._rng = maker.rng
        self._resource = resource

    def next(self, live: dict[str, JSON]) -> Request:
        """The next request; ``live`` are the current objects by name."""
        name = self._rng.choice(NAMES)
        path, obj = f"{self._resource.path}/{name}", live.get(name)
        if obj is None and self._maker.maybe(0.6):
            return self._create(name)
        kinds: list[Callable[..., Request]] = [self._read, self._create, self._delete, self._json]
        kinds += [*[self._put] * 2, *[self._merge] * 2, *[self._strategic] * 2, *[self._apply] * 4]
        request = self._rng.choice(kinds)(name, path, obj)
        # Only for requests for which both servers report errors in the same order.
        plain = request.method in {"POST", "PUT"} or request.patch == "merge"
        wrong = plain and not request.path.endswith("/status") and self._maker.maybe(0.1)
        return self._mistaken(request) if wrong else request

    def _mistaken(self, request: Request) -> Request:
        """The request with one error in its body."""
        body = copy.deepcopy(request.body)
        metadata = body.setdefault("metadata", {})
        validation = self._rng.choice(["Ignore", "Warn", "Strict"])
        match self._rng.choice(["unknown", "unknown", "type", "type", "metadata", "kind"]):
            case "unknown":
                # In the limits of a container it would be an invalid value instead.
                self._rng.choice([p for p in _objects(body) if "cpu" not in p])["unknown"] = 1
            case "type":
                place = self._rng.choice([part for part in _objects(body) if part])
                key, values = self._rng.choice(list(place)), ["text", 7, True, ["text"], {"a": 1}]
                place[key] = self._rng.choice(
                    [v for v in values if type(v) is not type(place[key])]
                )
            case "metadata":
                metadata |= self._rng.choice(_WRONG_METADATA[2 * (request.method == "POST") :])
            case "kind":
                body |= self._rng.choice([{"kind": "Other"}, {"apiVersion": "v2"}])
        return replace(request, query={**request.query, "fieldValidation": validation}, body=body)

    def _new(self, name: str) -> JSON:
        obj = self._resource.make(self._maker)
        metadata = {"name": name, **self._metadata()}
        if "/namespaces/" in self._resource.path:
            metadata["namespace"] = "default"
        return {**obj, "metadata": metadata}

    def _metadata(self) -> JSON:
        found: JSON = {}
        if self._maker.maybe(0.6):
            found["labels"] = {
                k: self._rng.choice(v) for k, v in LABELS.items() if self._maker.maybe()
            }
        if self._maker.maybe(0.2):
            found["annotations"] = {"note": self._rng.choice("ab")}
        if self._maker.maybe(0.15):
            found["finalizers"] = self._rng.sample(FINALIZERS, self._rng.randint(0, 2))
        return found

    def _query(self, **more: str) -> dict[str, str]:
        query = {"fieldManager": self._rng.choice(MANAGERS), **more}
        return query | ({"dryRun": "All"} if self._maker.maybe(0.05) else {})

    def _create(self, name: str, *_: object) -> Request:
        return Request("POST", self._resource.path, self._query(), self._new(name))

    def _read(self, _name: str, path: str, _live: JSON | None) -> Request:
        if self._maker.maybe(0.3):
            return Request("GET", path)
        selectors = [{"labelSelector": s} for s in SELECTORS]
        selectors += [{"fieldSelector": s} for s in self._resource.fields]
        return Request("GET", self._resource.path, self._rng.choice(selectors))

    def _delete(self, _name: str, path: str, live: JSON | None) -> Request:
        if live and live["metadata"].get("finalizers") and self._maker.maybe(0.7):
            return Request(
                "PATCH", path, self._query(), {"metadata": {"finalizers": None}}, "merge"
            )
        policy = self._rng.choice(["Background", "Foreground", "Orphan"])
        body = {"propagationPolicy": policy} if self._maker.maybe() else None
        return Request("DELETE", path, {}, body)

    def _section(self, live: JSON | None) -> tuple[str, JSON]:
        """A subresource, and the fields that a client changes."""
        if self._resource.status and live and self._maker.maybe():
            return "/status", {"status": self._resource.status(self._maker, live)}
        new = self._resource.make(self._maker)
        sections = {k: v for k, v in new.items() if k not in {"apiVersion", "kind", "metadata"}}
        immutable = self._resource.path.endswith(("pods", "resourceclaims"))
        if (immutable and self._maker.maybe(0.9)) or self._maker.maybe(0.3):
            sections = {}
        return "", {"metadata": self._metadata(), **sections}

    def _put(self, name: str, path: str, live: JSON | None) -> Request:
        if live is None or self._maker.maybe(0.2):
            return Request("PUT", path, self._query(), self._new(name))
        subresource, sections = self._section(live)
        stale = self._maker.maybe(0.1)
        return Request(
            "PUT", path + subresource, self._query(), sections, onto_live=True, stale=stale
        )

    def _merge(self, _name: str, path: str, live: JSON | None) -> Request:
        subresource, sections = self._section(live)
        labels = sections.get("metadata", {}).get("labels")
        if labels and self._maker.maybe():
            labels[self._rng.choice(list(labels))] = None
        return Request("PATCH", path + subresource, self._query(), sections, "merge")

    def _strategic(self, name: str, path: str, live: JSON | None) -> Request:
        request = self._merge(name, path, live)
        body = request.body
        containers = ((live or {}).get("spec") or {}).get("containers")
        if containers and "spec" not in body and "status" not in body:
            names = [container["name"] for container in containers]
            body["spec"] = {
                "$setElementOrder/containers": [{"name": name} for name in names],
                "containers": [
                    {"name": names[-1], "image": self._rng.choice(["busybox", "busybox:2"])}
                ],
            }
        for conditions in [body.get("status", {}).get("conditions")]:
            if conditions and self._maker.maybe(0.3):
                conditions[-1] = {"type": conditions[-1]["type"], "$patch": "delete"}
        if "finalizers" not in body.get("metadata", {}) and self._maker.maybe(0.1):
            finalizer = self._rng.choice(FINALIZERS)
            body.setdefault("metadata", {})["$deleteFromPrimitiveList/finalizers"] = [finalizer]
        return Request("PATCH", request.path, request.query, body, "strategic")

    def _json(self, name: str, path: str, _live: JSON | None) -> Request:
        operations = [
            {"op": "add", "path": "/metadata/labels", "value": {"app": self._rng.choice("ab")}},
            {"op": "add", "path": "/metadata/labels/tier", "value": "x"},
            {"op": "replace", "path": "/metadata/labels/app", "value": "b"},
            {"op": "remove", "path": "/metadata/labels/e.x~1z"},
            {
                "op": "test",
                "path": "/metadata/name",
                "value": self._rng.choice([name, name, "other"]),
            },
            {"op": "add", "path": "/metadata/finalizers/-", "value": FINALIZERS[0]},
            {"op": "remove", "path": "/metadata/finalizers/0"},
        ]
        chosen = self._rng.sample(operations, self._rng.randint(1, 2))
        return Request("PATCH", path, self._query(), chosen, "json")

    def _apply(self, name: str, path: str, live: JSON | None) -> Request:
        config = self._new(name)
        subresource, sections = self._section(live)
        if subresource:
            config = {key: config[key] for key in ("apiVersion", "kind")} | sections
            config["metadata"] = {"name": name}
        elif "spec" in config and self._resource.path.endswith(("pods", "resourceclaims")) and live:
            config["spec"] = copy.deepcopy(live["spec"]) if self._maker.maybe(0.3) else {}
        force = self._rng.choice(["true", "false"])
        return Request("PATCH", path + subresource, self._query(force=force), config, "apply")


def _objects(value: Any) -> list[JSON]:
    """A JSON object and all objects in it."""
    parts = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    inner = [found for part in parts for found in _objects(part)]
    return [value, *inner] if isinstance(value, dict) else inner
