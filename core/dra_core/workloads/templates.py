"""Compares pod templates loosely: with pods, and with the digests in older snapshots.

The exact comparison needs the types of the API; it is in ``dra_cli.inputs.pod_templates``.
"""

from __future__ import annotations

import hashlib
import json
from typing import Any, Final

from dra_core.quantity import stored_quantity
from dra_core.wire import JSON
from dra_core.wire.pods import containers_of

#: The key under which ``dra snapshot`` stores :func:`digest`, since it omits most of a template.
DIGEST: Final = "templateDigest"
#: What the API server fills into a pod template.
_DEFAULTS: Final[dict[str, object]] = {
    "dnsPolicy": "ClusterFirst", "restartPolicy": "Always", "schedulerName": "default-scheduler",
    "terminationGracePeriodSeconds": 30, "terminationMessagePath": "/dev/termination-log",
    "terminationMessagePolicy": "File", "protocol": "TCP", "defaultMode": 0o644, "apiVersion": "v1",
    "timeoutSeconds": 1, "periodSeconds": 10, "successThreshold": 1, "failureThreshold": 3,
    "scheme": "HTTP", "divisor": "0", "volumeMode": "Filesystem", "expirationSeconds": 3600,
}  # fmt: skip
#: Keys that comparisons ignore. ``kubectl apply`` keeps restartedAt although the manifest lacks it,
#: and the API server copies serviceAccount from serviceAccountName.
_IGNORED: Final = ("kubectl.kubernetes.io/restartedAt", "serviceAccount")


def images(pod: JSON) -> set[str]:
    """Returns the names and tags of a pod's images, which webhooks rarely change.

    The pods in a snapshot have none.
    """
    names = (container.get("image") for container in containers_of(pod))
    return {name.rpartition("/")[2].partition("@")[0] for name in names if name}


def is_made_from(template: JSON, pod: JSON) -> bool:
    """Returns whether a pod, or a stored template, has all that ``template`` has."""
    return _is_within(_normalized(template), _normalized(pod))


def has_fewer_fields(template: JSON, other: JSON) -> bool:
    """Returns whether ``other`` has all that ``template`` has, and more."""
    return is_made_from(template, other) and not is_made_from(other, template)


def digest(workload: JSON) -> str:
    """Returns a short hash of the pod template, the same with and without the server's defaults."""
    return str(workload.get(DIGEST) or digest_of(workload["spec"]["template"]))


def digest_of(value: object) -> str:
    text = json.dumps(_normalized(value), sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()[:8]


def _normalized(value: Any, name: str = "") -> Any:
    """Normalizes a template: drops defaults and empty values, and converts amounts to numbers."""
    if isinstance(value, list):
        return [_normalized(item) for item in value]
    if not isinstance(value, dict):
        return value
    if name in ("requests", "limits"):
        return {key: stored_quantity(amount).nanos for key, amount in value.items()}
    tag = str(value.get("image")).rpartition("/")[2].partition(":")[2]
    default_pull_policy = "Always" if tag in ("", "latest") else "IfNotPresent"
    normalized = {}
    for key, child in value.items():
        if key in _IGNORED:
            continue
        item = _normalized(child, key)
        default = default_pull_policy if key == "imagePullPolicy" else _DEFAULTS.get(key)
        if item not in (None, "", [], {}, default):
            normalized[key] = item
    return normalized


def _is_within(part: Any, whole: Any) -> bool:
    """Returns whether ``whole`` contains ``part``. Admission may have added fields and items."""
    if isinstance(part, dict) and isinstance(whole, dict):
        return all(_is_within(item, whole.get(key)) for key, item in part.items())
    if isinstance(part, list) and isinstance(whole, list) and isinstance(part[0], dict):
        return all(any(_is_within(item, other) for other in whole) for item in part)
    return bool(part == whole)
