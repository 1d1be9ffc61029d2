"""DeviceRepairs in memory, as the API server keeps them."""

import functools
import pickle
import re

import yaml

from dra_core.errors import ApiConflict, ApiNotFound
from dra_core.repair.device_repair import DeviceRepair
from testcluster.repository import MANIFESTS

FILES = MANIFESTS / "chart/files"
TYPES = {"object": dict, "array": list, "string": str, "integer": int, "boolean": bool}


def copied(item):
    """Many times quicker than copy.deepcopy."""
    return pickle.loads(pickle.dumps(item))  # noqa: S301 - our own bytes


@functools.cache
def schema_of(name):
    crd = yaml.safe_load((FILES / f"{name}.yaml").read_text())
    return crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]


def check(value, schema):
    """Fails for what a server would refuse or drop."""
    assert isinstance(value, TYPES[schema["type"]]), (value, schema)
    assert value in schema.get("enum", [value])
    if isinstance(value, list):
        for item in value:
            check(item, schema["items"])
    elif "properties" in schema:
        assert set(schema.get("required", ())) <= value.keys()
        for name, item in value.items():
            check(item, schema["properties"][name])


def _matches(labels, selector):
    if found := re.fullmatch(r"(\S+) notin \((.*)\)", selector):
        return labels.get(found[1]) not in found[2].split(",")
    if found := re.fullmatch(r"(\S+) in \((.*)\)", selector):
        return labels.get(found[1]) in found[2].split(",")
    if selector.startswith("!"):
        return selector[1:] not in labels
    terms = (term.partition("=") for term in selector.split(","))
    return all(key in labels and value in ("", labels[key]) for key, _, value in terms)


class RecordStore:
    """A part of a simulation, which has ``records``."""

    def device_repairs(self, selector):
        with self._request():
            return [
                DeviceRepair(item | {"metadata": copied(item["metadata"])})
                for item in self.records.values()
                if _matches(item["metadata"].get("labels", {}), selector)
            ]

    def device_repair(self, name):
        with self._request():
            return DeviceRepair(copied(self.records[name]))

    def create_device_repair(self, body):
        with self._request():
            check(body["spec"], schema_of("devicerepair")["spec"])
            return DeviceRepair(self._insert(self.records, body))

    def write_device_repair_status(self, record, status):
        with self._request():
            check(status, schema_of("devicerepair")["status"])
            progress = status.get("progress", {})
            # An approval covers its card's group, whose repair is named after the worst fault.
            group = [item.get("uuid") for item in progress.get("holds", ())[1:]]
            if record.uuid not in ("", progress.get("uuid", record.uuid), *group):
                self.violations.append(f"{record.name} has changed its card")
            stored = self._changed_record(record)
            stored["status"] = copied(status)
            return DeviceRepair(copied(stored))

    def label_device_repair(self, record, labels):
        with self._request():
            metadata = self._changed_record(record)["metadata"]
            merged = metadata.get("labels", {}) | labels
            metadata["labels"] = {key: value for key, value in merged.items() if value is not None}

    def delete_device_repair(self, name):
        with self._request():
            self.records.pop(name, None)

    def _changed_record(self, record):
        if record.name not in self.records:
            raise ApiNotFound(record.name)
        stored = self.records[record.name]
        if stored["metadata"]["resourceVersion"] != record.data["metadata"]["resourceVersion"]:
            raise ApiConflict(record.name)
        stored["metadata"]["resourceVersion"] = f"v{next(self._numbers)}"
        return stored

    def history(self):
        return [DeviceRepair(item) for item in self.records.values()]

    def outcomes(self):
        return [f"{record.phase} {record.reason}".strip() for record in self.history()]
