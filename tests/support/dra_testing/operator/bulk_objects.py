"""Creates many pods, claims and slices over several connections.

No kubelet and no controller has to run: the harness itself binds the pods, and allocates and
reserves the claims. Each pod has its own claim and device.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from dra_testing.objects.builders import allocated, claim, request, result
from dra_testing.operator.operator_process import GROUP, NODE, pod_spec
from testcluster.api import METADATA, Session
from testcluster.cluster import Cluster
from testcluster.errors import ApiError

DRIVER = "load.example.com"
#: Devices to a slice.
DEVICES = 8
_CONNECTIONS = 8
_HEADERS = {"Accept": f"{METADATA},application/json"}


class Requests:
    """Sends requests as administrator, over one connection for each thread."""

    def __init__(self, cluster: Cluster) -> None:
        self._api = Session(cluster.client)
        self._pool = ThreadPoolExecutor(_CONNECTIONS)

    def send(self, method: str, path: str, body: Any = None) -> Any:
        """The metadata of the answer; raises the test cluster's ApiError from a status of 400 on.

        A PATCH is a JSON patch if the body is a list, else a strategic one.
        """
        patch = "json" if isinstance(body, list) else "strategic"
        return self._api.ok(method, path, body, patch=patch, headers=_HEADERS)

    def each(self, work: Callable[[Any], None], items: Iterable[Any]) -> None:
        """Do the work for all items in parallel; raises the first error."""
        for _ in self._pool.map(work, items):
            pass

    def close(self) -> None:
        """End threads and connections."""
        self._pool.shutdown(wait=True, cancel_futures=True)
        self._api.close()


@dataclass(frozen=True)
class Harness:
    """Distributes pods over ``namespaces``, and their devices over a number of ``pools``.

    With ``whole`` the Pod objects are as large as on real nodes, otherwise as small as possible.
    ``grace`` is the grace period of the pods in seconds. The names of pools and slices begin with
    ``prefix``.
    """

    requests: Requests
    namespaces: Sequence[str]
    pools: int = 1
    whole: bool = False
    grace: int = 0
    prefix: str = ""

    def make_namespaces(self) -> None:
        """With the service account that pods need, which a controller may create too."""
        for name in self.namespaces:
            self.requests.send("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
            path = f"/api/v1/namespaces/{name}/serviceaccounts"
            try:
                self.requests.send("POST", path, {"metadata": {"name": "default"}})
            except ApiError as error:
                if error.status != 409:
                    raise

    def make(self, count: int) -> None:
        """Create running pods with their claims."""
        self.requests.each(self._make, range(count))

    def make_slices(self, count: int) -> None:
        """Create one slice of 8 devices for each pool, or all slices in a single pool."""
        self.requests.each(lambda n: self._make_slice(n, count), range(count))

    def change_pod(self, number: int, serial: int) -> None:
        """Change a condition, as kubelets do."""
        path = f"/api/v1/namespaces/{self.where(number)}/pods/pod-{number}/status"
        condition = _true("Ready") | {"message": f"change {serial}"}
        self.requests.send("PATCH", path, {"status": {"conditions": [condition]}})

    def change_claim(self, number: int, serial: int) -> None:
        """Change a label."""
        path = f"{GROUP}/namespaces/{self.where(number)}/resourceclaims/pod-{number}"
        self.requests.send("PATCH", path, {"metadata": {"labels": {"change": str(serial)}}})

    def change_slice(self, number: int, serial: int) -> None:
        """Change an attribute of a device, as drivers do."""
        path = "/spec/devices/0/attributes/serial/int"
        change = [{"op": "replace", "path": path, "value": serial}]
        self.requests.send("PATCH", f"{GROUP}/resourceslices/{self.prefix}slice-{number}", change)

    def where(self, number: int) -> str:
        """The namespace of a pod."""
        return self.namespaces[number % len(self.namespaces)]

    def pool(self, number: int) -> str:
        """The pool of a pod's device."""
        return f"{self.prefix}pool-{number % self.pools}"

    def _make(self, number: int) -> None:
        namespace, name = self.where(number), f"pod-{number}"
        claims = f"{GROUP}/namespaces/{namespace}/resourceclaims"
        pods = f"/api/v1/namespaces/{namespace}/pods"
        self.requests.send("POST", claims, claim(name, request("r", "any")))
        pod = self.requests.send("POST", pods, pod_body(name, whole=self.whole, grace=self.grace))
        device = f"dev-{number // self.pools}"
        status = claim_status(self.pool(number), device, name, pod["metadata"]["uid"])
        finalizers = ["resource.kubernetes.io/delete-protection"]
        self.requests.send("PATCH", f"{claims}/{name}", {"metadata": {"finalizers": finalizers}})
        self.requests.send("PATCH", f"{claims}/{name}/status", {"status": status})
        running = {"status": pod_status(whole=self.whole)}
        self.requests.send("PATCH", f"{pods}/{name}/status", running)

    def _make_slice(self, number: int, count: int) -> None:
        single = self.pools == 1
        first = number * DEVICES if single else 0
        body = slice_body(
            f"{self.prefix}slice-{number}", self.pool(number), range(first, first + DEVICES)
        )
        body["spec"]["pool"]["resourceSliceCount"] = count if single else 1
        self.requests.send("POST", f"{GROUP}/resourceslices", body)


def pod_body(name: str, *, whole: bool = False, grace: int = 0) -> dict[str, Any]:
    """A pod that uses the claim with its name."""
    spec = pod_spec(name) | {"nodeName": NODE, "terminationGracePeriodSeconds": grace}
    if whole:
        spec["automountServiceAccountToken"] = True
        (container,) = spec["containers"]
        container["env"] = [{"name": f"SETTING_{n}", "value": f"value-{n}"} for n in range(12)]
        container["resources"]["requests"] = {"cpu": "1", "memory": "4Gi"}
    return {"metadata": {"name": name, "labels": {"app": "load"}}, "spec": spec}


def pod_status(*, whole: bool = False) -> dict[str, Any]:
    """Of a running pod."""
    kinds = ("PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady")
    if not whole:
        return {"phase": "Running", "conditions": [_true("Ready")]}
    state = {"running": {"startedAt": "2026-01-01T00:00:00Z"}}
    container = {"name": "c", "image": "none", "imageID": "none@sha256:" + "0" * 64}
    ready = {"ready": True, "started": True, "restartCount": 0, "state": state}
    return {
        "phase": "Running",
        "conditions": [_true(kind) for kind in kinds],
        "containerStatuses": [container | ready | {"containerID": "containerd://" + "0" * 64}],
        "podIPs": [{"ip": "10.0.0.1"}],
    }


def claim_status(pool: str, device: str, pod: str, uid: str) -> dict[str, Any]:
    """Of an allocated claim that is reserved for a pod."""
    return allocated(result(DRIVER, pool, device), pods={pod: uid})


def slice_body(name: str, pool: str, devices: Iterable[int]) -> dict[str, Any]:
    """Each device has six attributes and a capacity."""
    listed = [
        {
            "name": f"dev-{n}",
            "attributes": {
                "model": {"string": "A100-SXM4"},
                "uuid": {"string": f"GPU-{n:08x}"},
                "driverVersion": {"version": "550.54.1"},
                "index": {"int": n},
                "numa": {"int": n % 2},
                "serial": {"int": 0},
            },
            "capacity": {"memory": {"value": "80Gi"}},
        }
        for n in devices
    ]
    where = {"name": pool, "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": DRIVER, "pool": where, "nodeName": NODE, "devices": listed}
    return {"metadata": {"name": name}, "spec": spec}


def _true(kind: str) -> dict[str, str]:
    return {"type": kind, "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}
