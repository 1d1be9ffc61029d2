"""Stands in for the kubelet of drained pods without a grace period, which wait for one."""

import contextlib
import http.client
import threading

from testcluster.errors import ApiError

_INTERVAL = 0.1


@contextlib.contextmanager
def ending_pods_without_grace(cluster):
    """Confirms the deletion of such pods in all namespaces. Other pods stay Terminating."""
    stop = threading.Event()

    def run():
        while not stop.wait(_INTERVAL):
            # A pod may be gone already, and a test may stop the API server.
            with contextlib.suppress(ApiError, OSError, http.client.HTTPException):
                _end_pods(cluster)

    thread = threading.Thread(target=run, name="kubelet")
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def _end_pods(cluster):
    for pod in cluster.api("GET", "/api/v1/pods")["items"]:
        metadata = pod["metadata"]
        lacks_grace = pod["spec"].get("terminationGracePeriodSeconds") == 0
        if lacks_grace and metadata.get("deletionGracePeriodSeconds"):
            path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}"
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}}
            cluster.api("DELETE", path, options)
