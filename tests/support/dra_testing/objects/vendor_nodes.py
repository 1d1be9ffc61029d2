"""Turns the files in ``tests/data/drivers`` into the slices, claims and pods of a node."""

import yaml

from dra_testing.objects import builders
from testcluster.repository import TEST_DATA

NODE = "node"


class VendorNode:
    """Starts idle. Each pod has a namespace and a claim of its own name."""

    def __init__(self, vendor):
        self._file = yaml.safe_load((TEST_DATA / "drivers" / f"{vendor}.yaml").read_text())
        self.driver = self._file["driver"]
        self.counter_sets = self._file.get("counterSets", [])
        self.devices = {item["name"]: item for item in self._file["idle"]}
        self.pods = {}

    def use(self):
        self.pods = dict(self._file["pods"])
        return self.change(self._file["inUse"])

    def fail(self):
        return self.change(self._file["failed"])

    def change(self, changes):
        for name, fields in changes.items():
            if fields is None:
                del self.devices[name]
            else:
                self.devices[name] = self.devices[name] | fields
        return self

    def slices(self):
        contents = [{"devices": [builders.device(**item) for item in self.devices.values()]}]
        if self.counter_sets:
            contents.append({"sharedCounters": self.counter_sets})
        pool = {"name": NODE, "generation": 1, "resourceSliceCount": len(contents)}
        for number, content in enumerate(contents):
            name = f"{self.driver}-{number}"
            spec = {"driver": self.driver, "nodeName": NODE, "pool": pool, **content}
            yield builders.resource("ResourceSlice", name, spec, uid=name)

    def objects(self):
        yield from self.slices()
        for name, fields in self.pods.items():
            result = builders.result(self.driver, NODE, **fields)
            status = builders.allocated(result, node=NODE, pods={name: name})
            if network_data := result.pop("networkData", None):
                entry = {"driver": self.driver, "pool": NODE, "device": result["device"]}
                status["devices"] = [entry | {"networkData": network_data}]
            names = {"namespace": name, "uid": name}
            yield builders.claim(name, builders.request("r"), status=status, **names)
            spec = builders.pod_spec(builders.from_claim(name), nodeName=NODE)
            yield builders.pod(name, spec, status={"phase": "Running"}, **names)
