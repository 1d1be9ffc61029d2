"""Finds a claim's card as KubeVirt 1.9 and 1.10 do, with the paths and keys of their pkg/dra."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from pathlib import Path, PurePosixPath

_FOLDER = "/var/run/kubernetes.io/dra-device-attributes"
#: KubeVirt skips the objects of every other version.
_VERSION = "metadata.resource.k8s.io/v1alpha1"


def pci_address(mounts: Mapping[str, str | Path], claim: str, request: str) -> str:
    """Returns the address that a virtual machine gets. Fails where KubeVirt would.

    ``mounts`` has the host's file for each path in the container. ``claim`` is
    ``resourceclaims/NAME``, or ``resourceclaimtemplates/NAME-IN-POD``.
    """
    pattern = f"{_FOLDER}/{claim}/{request}/*-metadata.json"
    files = [file for path, file in mounts.items() if PurePosixPath(path).match(pattern)]
    assert len(files) == 1, f"{len(files)} of the mounts {list(mounts)} match {pattern}"
    objects = _json_objects(Path(files[0]).read_text())
    metadata = next(item for item in objects if item["apiVersion"] == _VERSION)
    (devices,) = [item["devices"] for item in metadata["requests"] if item["name"] == request]
    assert len(devices) == 1, f"the request has {len(devices)} devices"
    return devices[0]["attributes"]["resource.kubernetes.io/pciBusID"]["string"]


def mounts_of(edits: Mapping) -> dict[str, str]:
    """Returns the mounts of the ``containerEdits`` of a CDI device, for :func:`pci_address`."""
    return {mount["containerPath"]: mount["hostPath"] for mount in edits.get("mounts", ())}


def _json_objects(text: str) -> Iterator[dict]:
    while text := text.lstrip():
        item, end = json.JSONDecoder().raw_decode(text)
        yield item
        text = text[end:]
