"""Pods for tests on a real node."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

IMAGE = "localhost/busybox:1"
#: In an Event of the kubelet, if it asks for a claim before the API server's authorizer has seen
#: that the pod is on its node. The kubelet tries again.
CLAIM_NOT_READABLE_YET = "no relationship found between node"
#: As process 1, ``sleep`` would ignore SIGTERM, and each deletion would take two seconds.
_SLEEP = "trap 'exit 0' TERM; sleep 3600 & wait"
#: For a sandbox: the pod ``user`` with any device.
ONE_DEVICE = """
{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: any}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: user}
spec: {devices: {requests: [{name: dev, exactly: {deviceClassName: any}}]}}
---
apiVersion: v1
kind: Pod
metadata: {name: user}
spec:
  resourceClaims: [{name: dev, resourceClaimName: user}]
  containers: [{name: main, image: none, resources: {claims: [{name: dev}]}}]
"""


def sleeping_pod(
    name: str,
    claims: dict[str, dict[str, str]],
    containers: dict[str, Sequence[dict[str, str] | str]],
) -> dict[str, Any]:
    """A pod that sleeps.

    ``claims`` by their name in the pod, as ``{"resourceClaimName": ...}`` or
    ``{"resourceClaimTemplateName": ...}``; ``containers`` with the claims that they reference, by
    name or as ``{"name": ..., "request": ...}``.
    """
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name},
        "spec": {
            "terminationGracePeriodSeconds": 1,
            "automountServiceAccountToken": False,
            "enableServiceLinks": False,
            "dnsPolicy": "Default",
            "resourceClaims": [{"name": key, **source} for key, source in claims.items()],
            "containers": [
                {
                    "name": container,
                    "image": IMAGE,
                    "imagePullPolicy": "Never",
                    "command": ["sh", "-c", _SLEEP],
                    "resources": {
                        "claims": [{"name": r} if isinstance(r, str) else r for r in references]
                    },
                }
                for container, references in containers.items()
            ],
        },
    }
