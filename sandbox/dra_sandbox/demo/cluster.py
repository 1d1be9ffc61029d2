"""Reads what the demo shows from the API server."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from dra_core.allocation.placement.nodes import devices_requests
from dra_core.wire import reduced
from dra_core.wire.pods import is_deleting, phase_of
from dra_sandbox.demo.steps import StepPrinter
from dra_service.kube.client import JSON, ApiClient

_TABLE: Final = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json"
_DRA: Final = "/apis/resource.k8s.io/v1"
ALL_CLAIMS: Final = f"{_DRA}/resourceclaims"
SLICES: Final = f"{_DRA}/resourceslices"
_EVENTS: Final = "/api/v1/events"


class Cluster:
    def __init__(self, kubeconfig: Path, output: StepPrinter, namespace: str = "default") -> None:
        self._api = ApiClient.connect(kubeconfig)
        self._output = output
        self.kubeconfig = kubeconfig
        self.namespace = namespace
        self.pods_path = f"/api/v1/namespaces/{namespace}/pods"
        self._claims_path = f"{_DRA}/namespaces/{namespace}/resourceclaims"
        self._earlier_events = {event["metadata"]["uid"] for event in self.list(_EVENTS)}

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

    def node(self, name: str) -> JSON:
        return self._api.request("GET", f"/api/v1/nodes/{name}")

    def pools(self, driver: str) -> dict[str, JSON]:
        """Returns the spec of the one slice of each pool."""
        specs = [item["spec"] for item in self.list(SLICES)]
        return {spec["pool"]["name"]: spec for spec in specs if spec["driver"] == driver}

    def taints(self, driver: str, device: str) -> str:
        pool, _, name = device.partition("/")
        return ", ".join(
            f"{name} {taint['key']}:{taint['effect']}"
            for published in self.pools(driver)[pool]["devices"]
            if published["name"] == name
            for taint in published.get("taints") or []
        )

    def pod(self, name: str) -> JSON:
        return self._api.request("GET", f"{self.pods_path}/{name}")

    def claim_of(self, pod: str) -> JSON:
        """Returns the claim that Kubernetes has made for a pod from its template."""
        (generated,) = self.pod(pod)["status"]["resourceClaimStatuses"]
        return self._api.request("GET", f"{self._claims_path}/{generated['resourceClaimName']}")

    def why_unschedulable(self, pod: str) -> str:
        """Returns the scheduler's message; empty until it has tried the pod."""
        for condition in (self.pod(pod).get("status") or {}).get("conditions") or []:
            if condition["type"] == "PodScheduled" and condition["status"] == "False":
                return str(condition.get("message") or condition["reason"])
        return ""

    def claimed_cpu(self, pod: str) -> str:
        """Returns the cpu that the scheduler has counted against the node for a pod's claims."""
        nanos = devices_requests(self.pod(pod))["cpu"]
        return f"{nanos // 10**6}m"

    def running_pods(self, prefix: str) -> dict[str, str]:
        """Returns the device of each running pod whose name begins with ``prefix``, by pod name."""
        claims = {claim["metadata"]["name"]: claim for claim in self.list(self._claims_path)}
        found = {}
        for pod in self.list(self.pods_path):
            metadata, status = pod["metadata"], pod.get("status") or {}
            running = phase_of(pod) == "Running" and not is_deleting(pod)
            if running and metadata["name"].startswith(prefix):
                (generated,) = status["resourceClaimStatuses"]
                claim = claims.get(generated["resourceClaimName"], {})
                if device := _device_of(claim):  # the list of claims is older than that of pods
                    found[metadata["name"]] = device
        return found

    def health(self, pod: str) -> str:
        found = reduced.unhealthy(self.pod(pod))
        return "\n".join(f"Unhealthy: {item.message}" for item in found)

    def binding_condition(self, driver: str) -> JSON:
        """Returns the binding condition of the driver's allocated device; empty if it is unset."""
        for claim in self.list(self._claims_path):
            status = claim.get("status") or {}
            for device in status.get("devices") or []:
                if device["driver"] == driver:
                    (result,) = status["allocation"]["devices"]["results"]
                    conditions = {item["type"]: item for item in device.get("conditions") or []}
                    return dict(conditions.get(result["bindingConditions"][0], {}))
        return {}

    def log(self, pod: str) -> str:
        with self._api.open(
            "GET", f"{self.pods_path}/{pod}/log", accept="*/*", silence=30.0
        ) as response:
            return response.read().decode()

    def events(self, reason: str, about: str, component: str = "") -> str:
        """Returns the Events of an object since the demo began; ``component`` is their sender."""
        return "\n".join(
            f"{event['involvedObject']['name']}: {event.get('message', '')}"
            for event in self.list(_EVENTS)
            if event["reason"] == reason
            and event["involvedObject"].get("name") == about
            and event["metadata"]["uid"] not in self._earlier_events
            and component in ("", event.get("reportingComponent"))
        )


def _device_of(claim: JSON) -> str:
    allocation = (claim.get("status") or {}).get("allocation")
    if not allocation:
        return ""
    (result,) = allocation["devices"]["results"]
    return f"{result['pool']}/{result['device']}"
