"""Writes conditions of DeviceTaintRules, and creates the temporary rules of ``--mode=auto``."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any, ClassVar, Final
from urllib.parse import quote

from dra_core.model.objects import Condition
from dra_core.model.taints import PROBE_RULE_PREFIX
from dra_core.wire import model_codecs
from dra_operator.eviction.rule_conditions import TYPE
from dra_operator.process import installation
from dra_operator.process.interfaces import RuleCondition
from dra_operator.process.resources import RULES, PathResolver, api_version, collection
from dra_service.kube.client import APPLY, JSON, ApiClient
from dra_service.kube.snapshots import list_objects

#: Test rules select the devices of this driver, which cannot exist (RFC 2606). Without a selector
#: the scheduler of Kubernetes 1.36 would apply them to all devices.
_NO_DRIVER: Final = "dragoman-probe.invalid"


class _RuleClient:
    def __init__(self, api: ApiClient, path: PathResolver) -> None:
        self._api = api
        self._resolve = path

    def _collection(self) -> str:
        return collection(self._resolve, RULES)

    def _path(self, name: str) -> str:
        return f"{self._collection()}/{quote(name, safe='')}"

    def _kind(self) -> JSON:
        return {"apiVersion": api_version(self._collection()), "kind": "DeviceTaintRule"}


class ProbeRuleClient(_RuleClient):
    """Creates, reads and deletes the test rules of ``--mode=auto``."""

    def create(self) -> str:
        name = f"{PROBE_RULE_PREFIX}{os.urandom(6).hex()}"
        spec = {
            "deviceSelector": {"driver": _NO_DRIVER},
            "taint": {"key": "dragoman/probe", "effect": "None"},
        }
        metadata = {"name": name, "ownerReferences": installation.owners(self._api)}
        body = {**self._kind(), "metadata": metadata, "spec": spec}
        self._api.request("POST", self._collection(), None, body)
        return name

    def has_condition(self, name: str) -> bool:
        return _condition(self._api.request("GET", self._path(name))) is not None

    def delete(self, name: str) -> None:
        self._api.request("DELETE", self._path(name))

    def list_names(self) -> list[str]:
        rules = list_objects(self._api, self._collection(), "DeviceTaintRule")
        names = (str(rule["metadata"]["name"]) for rule in rules)
        return [name for name in names if name.startswith(PROBE_RULE_PREFIX)]


class RuleStatusClient(_RuleClient):
    """Reads and writes the condition EvictionInProgress."""

    FIELD_MANAGER: ClassVar[str] = "dragoman-operator"

    def read(self, name: str) -> RuleCondition:
        data = self._api.request("GET", self._path(name))
        metadata = data["metadata"]
        condition = _condition(data)
        return RuleCondition(
            uid=str(metadata["uid"]),
            generation=int(metadata.get("generation") or 0),
            condition=None if condition is None else model_codecs.CONDITION.read(condition, TYPE),
            manager="" if condition is None else _field_manager(metadata),
        )

    def apply(self, name: str, uid: str, condition: Condition, *, force: bool) -> None:
        body = {
            **self._kind(),
            "metadata": {"name": name, "uid": uid},
            "status": {"conditions": [model_codecs.CONDITION.write(condition)]},
        }
        query = {"fieldManager": self.FIELD_MANAGER, "force": "true" if force else "false"}
        self._api.request("PATCH", f"{self._path(name)}/status", query, body, content=APPLY)


def _condition(data: Mapping[str, Any]) -> JSON | None:
    conditions = (data.get("status") or {}).get("conditions") or []
    return next((item for item in conditions if item.get("type") == TYPE), None)


def _field_manager(metadata: Mapping[str, Any]) -> str:
    key = f'k:{{"type":"{TYPE}"}}'
    for entry in metadata.get("managedFields") or []:
        fields = (entry.get("fieldsV1") or {}).get("f:status") or {}
        if "f:status" in ((fields.get("f:conditions") or {}).get(key) or {}):
            return str(entry.get("manager", ""))
    return ""
