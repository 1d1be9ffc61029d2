"""Changes ``status.devices`` of a claim, and keeps all other bytes as the API server stores them.

Only protobuf shows the stored bytes of JSON in a claim; a GET of JSON encodes them anew.
"""

from __future__ import annotations

import json
from typing import Final

from google.protobuf import json_format
from google.protobuf.message import DecodeError

from dra_core.errors import ApiConflict, ApiUnavailable
from dra_core.wire import json_text
from dra_protos.claim_status_pb2 import (
    AllocatedDeviceStatus,
    Envelope,
    ResourceClaim,
    ResourceClaimStatus,
)
from dra_service.kube.client import JSON, ApiClient

_PROTOBUF: Final = "application/vnd.kubernetes.protobuf"
_MAGIC: Final = b"k8s\0"
#: The fields that identify an entry of ``status.devices``.
_KEY: Final = ("driver", "pool", "device", "shareID")


def update(api: ApiClient, path: str, patch: JSON, manager: str) -> JSON | None:
    """Merge an apply patch into the claim. Returns None if the server does not speak protobuf.

    Data that ``manager`` has written, and that the patch lacks, is removed. Conditions stay.
    """
    stored = api.text(path, accept=f"{_PROTOBUF},application/json")
    if not stored.startswith(_MAGIC):
        return None
    try:
        envelope = Envelope.FromString(stored.removeprefix(_MAGIC))
    except DecodeError as error:
        raise ApiUnavailable(f"GET {path}: the answer is not a ResourceClaim: {error}") from error
    claim, wanted = envelope.claim, patch["metadata"]
    found = claim.metadata.uid, claim.metadata.resourceVersion
    if found != (wanted["uid"], wanted["resourceVersion"]):
        raise ApiConflict(f"PUT {path}/status: the claim has been modified since it was read")
    _remove_data(claim, manager)
    for entry in patch["status"].get("devices") or ():
        _merge(claim.status, entry)
    body = _MAGIC + envelope.SerializeToString()
    return api.request("PUT", f"{path}/status", {"fieldManager": manager}, body, content=_PROTOBUF)


def _find(status: ResourceClaimStatus, key: JSON) -> AllocatedDeviceStatus | None:
    for device in status.devices:
        if all(getattr(device, name) == (key.get(name) or "") for name in _KEY):
            return device
    return None


def _remove_data(claim: ResourceClaim, manager: str) -> None:
    for key, fields in _owned_entries(claim, manager):
        device = _find(claim.status, key)
        if device is None:
            continue
        if "f:data" in fields:
            device.ClearField("data")
        if "f:networkData" in fields:
            device.ClearField("networkData")
        if not (device.conditions or device.HasField("data") or device.HasField("networkData")):
            claim.status.devices.remove(device)


def _owned_entries(claim: ResourceClaim, manager: str) -> list[tuple[JSON, JSON]]:
    """Returns the key of each entry in which the manager owns fields, and those fields."""
    entries = []
    for item in claim.metadata.managedFields:
        if item.manager != manager:
            continue
        owned = json_text.loads(item.fieldsV1.raw).get("f:status", {}).get("f:devices", {})
        for name, fields in owned.items():
            if name.startswith("k:"):
                entries.append((json.loads(name.removeprefix("k:")), fields))
    return entries


def _merge(status: ResourceClaimStatus, entry: JSON) -> None:
    entry = json_text.loads(json.dumps(entry).encode())  # protobuf refuses half a UTF-16 pair
    data = entry.pop("data", None)
    wanted = json_format.ParseDict(entry, AllocatedDeviceStatus())
    if data is not None:
        wanted.data.raw = json_text.as_go_writes(data).encode()
    device = _find(status, entry)
    if device is None:
        status.devices.append(wanted)
        return
    if wanted.HasField("data"):
        device.data.CopyFrom(wanted.data)
    if wanted.HasField("networkData"):
        device.networkData.CopyFrom(wanted.networkData)
    by_type = {condition.type: condition for condition in device.conditions}
    for condition in wanted.conditions:
        if condition.type in by_type:
            by_type[condition.type].CopyFrom(condition)
        else:
            device.conditions.append(condition)
