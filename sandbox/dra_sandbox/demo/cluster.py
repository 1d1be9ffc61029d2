"""Sends the demo's requests to the API server, and prints the equivalent kubectl commands."""

from __future__ import annotations

from importlib import resources
from pathlib import Path
from typing import Final

import yaml

from dra_core.control import repair
from dra_core.wire import reduced
from dra_sandbox.demo.steps import StepPrinter
from dra_service.kube.client import APPLY, JSON, ApiClient

_TABLE: Final = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json"
_PODS: Final = "/api/v1/namespaces/default/pods"
_DRA: Final = "/apis/resource.k8s.io/v1"
_CLAIMS: Final = f"{_DRA}/namespaces/default/resourceclaims"
#: Paths of the kinds in the demo's files.
_PATHS: Final = {
    "Deployment": "/apis/apps/v1/namespaces/default/deployments",
    "DeviceClass": f"{_DRA}/deviceclasses",
    "DeviceRepairPolicy": repair.PATH,
    "Pod": _PODS,
    "PodTemplate": "/api/v1/namespaces/default/podtemplates",
    "ResourceClaimTemplate": f"{_DRA}/namespaces/default/resourceclaimtemplates",
}


class Cluster:
    def __init__(self, kubeconfig: Path, output: StepPrinter) -> None:
        self._api = ApiClient.connect(kubeconfig)
        self._output = output

    def list(self, path: str) -> list[JSON]:
        items: list[JSON] = self._api.request("GET", path)["items"]
        return items

    def print_table(self, path: str) -> None:
        table = self._api.request("GET", path, accept=_TABLE)
        shown = [i for i, column in enumerate(table["columnDefinitions"]) if not column["priority"]]
        header = [table["columnDefinitions"][i]["name"].upper() for i in shown]
        selected = [[row["cells"][i] for i in shown] for row in table["rows"]]
        rows = [["" if cell is None else str(cell) for cell in cells] for cells in selected]
        self._output.write(f"$ kubectl get {path.rpartition('/')[2]}")
        self._output.write_table(header, rows)

    def apply(self, name: str) -> None:
        text = resources.files(__package__).joinpath(name).read_text()
        self._output.write(f"$ kubectl apply --server-side -f {name}")
        for document in yaml.safe_load_all(text):
            kind, metadata = document["kind"], document["metadata"]
            path = f"{_PATHS[kind]}/{metadata['name']}"
            self._api.request("PATCH", path, {"fieldManager": "demo"}, document, content=APPLY)
            group = document["apiVersion"].rpartition("/")[0]
            resource = f"{kind.lower()}.{group}".rstrip(".")
            self._output.write(f"{resource}/{metadata['name']} serverside-applied")

    def running_pods(self, prefix: str) -> dict[str, str]:
        """Returns the device of each running pod whose name begins with ``prefix``, by pod name."""
        claims = {claim["metadata"]["name"]: claim for claim in self.list(_CLAIMS)}
        found = {}
        for pod in self.list(_PODS):
            metadata, status = pod["metadata"], pod.get("status") or {}
            running = status.get("phase") == "Running" and "deletionTimestamp" not in metadata
            if running and metadata["name"].startswith(prefix):
                (generated,) = status["resourceClaimStatuses"]
                found[metadata["name"]] = _device_of(claims[generated["resourceClaimName"]])
        return found

    def health(self, pod: str) -> str:
        found = reduced.unhealthy(self._api.request("GET", f"{_PODS}/{pod}"))
        return "\n".join(f"Unhealthy: {item.message}" for item in found)

    def device_conditions(self) -> str:
        return "\n".join(
            f"{condition['type']}={condition['status']}: {condition.get('message', '')}"
            for claim in self.list(_CLAIMS)
            for device in (claim.get("status") or {}).get("devices") or []
            for condition in device.get("conditions") or []
        )

    def print_log(self, pod: str) -> str:
        with self._api.open("GET", f"{_PODS}/{pod}/log", accept="*/*", silence=5.0) as response:
            text = response.read().decode()
        self._output.write(f"$ kubectl logs {pod}\n{text.rstrip()}")
        return text

    def events(self, reason: str) -> str:
        return "\n".join(
            f"{event['involvedObject']['name']}: {event.get('message', '')}"
            for event in self.list("/api/v1/namespaces/default/events")
            if event["reason"] == reason
        )


def _device_of(claim: JSON) -> str:
    allocation = (claim.get("status") or {}).get("allocation")
    if not allocation:
        return "pending"
    (result,) = allocation["devices"]["results"]
    return f"{result['pool']}/{result['device']}"
