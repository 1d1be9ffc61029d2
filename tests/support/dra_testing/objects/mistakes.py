"""The pods of ``tests/data/mistakes.yaml``, which cannot run on the devices of vendors."""

from __future__ import annotations

import copy
import itertools
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from dra_cli.inputs.documents import load
from dra_core.allocation.reasons import Code, Finding
from testcluster.repository import TEST_DATA

_CLASSES = {"cpu": "dra.cpu", "sriov": "sriovnetwork.k8snetworkplumbingwg.io"}
_CLASSES |= {"amd": "gpu.amd.com", "intel": "gpu.intel.com", "tpu": "tpu.google.com"}
V1 = "resource.k8s.io/v1"


@dataclass(frozen=True)
class Mistake:
    """A row of the table, and the files with the devices."""

    row: Mapping[str, Any]
    files: tuple[Path, ...]

    def claim(self) -> Any:
        name = _CLASSES.get(self.files[0].stem, "gpu.nvidia.com")
        exactly = {"deviceClassName": name, **self.row.get("request", {})}
        if expression := self.row.get("select"):
            exactly["selectors"] = [{"cel": {"expression": expression}}]
        requests = self.row.get("requests", [{"name": "main", "exactly": exactly}])
        devices = {"requests": requests, "constraints": self.row.get("constraints", [])}
        kind = {"apiVersion": V1, "kind": "ResourceClaim"}
        return {**kind, "metadata": {"name": "mine"}, "spec": {"devices": devices}}

    def pod(self) -> Any:
        """The pod uses the claim, unless it requests an extended resource."""
        spec = {
            "containers": [{"name": "main", "image": "example.com/none"}],
            "resourceClaims": [{"name": "devices", "resourceClaimName": "mine"}],
        }
        if "containers" in self.row.get("pod", {}):
            del spec["resourceClaims"]
        kind = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "mine"}}
        return {**kind, "spec": {**spec, **self.row.get("pod", {})}}

    def corrected(self, change: Finding) -> tuple[Any, Any]:
        """The pod and its claim with a change that was suggested."""
        pod, claim, devices = self.pod(), self.claim(), change.facts["devices"]
        if "resourceClaims" in pod["spec"]:
            claim["spec"]["devices"] = devices
            return pod, claim
        pod = copy.deepcopy(pod)
        (request,) = devices["requests"]
        limits = pod["spec"]["containers"][0]["resources"]["limits"]
        limits[request["name"]] = str(request["exactly"]["count"])
        return pod, claim

    def cluster(self, mark: str = "") -> Iterator[Any]:
        """The vendor's objects. In a cluster with others like them, ``mark`` tells them apart.

        It is in the names of all objects but classes, and in the label ``mark`` of nodes.
        """
        end = f"-{mark}" if mark else ""
        for document in itertools.chain.from_iterable(load(str(file)) for file in self.files):
            item: Any = copy.deepcopy(document.data)
            if item["kind"] != "DeviceClass":
                item["metadata"]["name"] += end
            if item["kind"] == "Node":
                item["metadata"].setdefault("labels", {})["mark"] = mark
            elif item["kind"] == "ResourceSlice":
                item["spec"]["nodeName"] += end
                item["spec"]["pool"]["name"] += end
            elif item["kind"] == "ResourceClaim":
                for result in item["status"]["allocation"]["devices"]["results"]:
                    result["pool"] += end
            yield item


def mistakes() -> dict[str, Mistake]:
    table = yaml.safe_load((TEST_DATA / "mistakes.yaml").read_text())
    return {
        f"{file}: {row['mistake']}": Mistake(
            row,
            tuple(
                TEST_DATA / "vendors" / name for name in [file, *filter(None, [row.get("also")])]
            ),
        )
        for file, rows in table.items()
        for row in rows
    }


def first_reason(finding: Finding) -> Finding:
    """The first finding that tells more than that a pod is pending or no device fits."""
    while finding.code in (Code.POD_PENDING, Code.NO_DEVICE_FITS):
        finding = next(item for item in finding.details if item.code is not Code.FITS)
    return finding


def suggested(finding: Finding) -> Iterator[Finding]:
    """The changes that an explanation suggests, from top to bottom."""
    if finding.code is Code.CHANGE:
        yield finding
    for detail in finding.details:
        yield from suggested(detail)
