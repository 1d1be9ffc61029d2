"""The largest pods and claims that an API server accepts from the user of one namespace."""

import json

from dra_testing.objects import builders
from testcluster.api import METADATA

#: With this character, Python stores each character of a string in 4 bytes.
WIDE = "\U0001f600"
#: Takes 40 times its text once it is parsed.
_NESTED = json.loads("[" * 40 + "]" * 40)


def claim(name, device_class="any", **metadata):
    return builders.claim(name, builders.request("r", device_class), **metadata)


def claim_with_parameters(
    name, device_class="any", driver="other.example.com", entries=32, items=124
):
    """By default, it has as many entries of opaque parameters as the API allows, of 10 kB each.

    The last entry is empty and overrides the others, so that the driver accepts them.
    """
    made = claim(name, device_class)
    heavy = {"opaque": {"driver": driver, "parameters": {"a": [_NESTED] * items}}}
    empty = {"opaque": {"driver": driver, "parameters": {}}}
    made["spec"]["devices"]["config"] = [heavy] * (entries - 1) + [empty]
    return made


def labels(count):
    return {f"{number:x}": "" for number in range(count)}


def add_labels(api, path, count=120_000):
    """Fills an object with labels. Without managedFields, that takes the API server far less."""
    for metadata in ({"managedFields": [{}]}, {"labels": labels(count)}):
        api.ok("PATCH", path, compact({"metadata": metadata}), headers={"Accept": METADATA})


def tolerations(count):
    return [{"key": f"k{number:x}", "operator": "Exists"} for number in range(count)]


def owner(**fields):
    return {
        "apiVersion": "a.b/v1",
        "kind": "K",
        "name": "n",
        "uid": "u",
        "controller": True,
    } | fields


def pod(name, claim_names, node="", **metadata):
    """A pod with one entry in ``spec.resourceClaims`` for each of the names."""
    entries = [
        {"name": f"{number:x}", "resourceClaimName": claim_name}
        for number, claim_name in enumerate(claim_names)
    ]
    spec = {
        "automountServiceAccountToken": False,
        "terminationGracePeriodSeconds": 0,
        "containers": [{"name": "c", "image": "none"}],
        "resourceClaims": entries,
    }
    if node:
        spec["nodeName"] = node
    return builders.pod(name, spec, **metadata)


def compact(item):
    """Returns the shortest JSON, since the API server limits the size of a request."""
    return json.dumps(item, separators=(",", ":"), ensure_ascii=False).encode()
