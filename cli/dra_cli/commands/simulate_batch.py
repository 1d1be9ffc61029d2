"""``dra simulate --batch``: allocates the claims of each line on one node.

An invalid line does not end the batch: its result contains the error.
"""

from __future__ import annotations

import uuid
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from dra_cli import terminal
from dra_cli.inputs import cluster, json_lines
from dra_core.allocation.allocator import gates
from dra_core.allocation.allocator.results import allocation_of
from dra_core.allocation.allocator.search import CHECKS_MAX, allocate
from dra_core.allocation.reasons import AllocatorFailed
from dra_core.cluster.snapshot import ClusterSnapshot, namespace_of
from dra_core.errors import DraError, InvalidValue, listed
from dra_core.model.claims import Claim
from dra_core.schema.servers import Server
from dra_core.wire import API_VERSION, JSON, claim_from_json, model_codecs, to_v1

#: Maximum bytes of a line.
MAX_LINE: Final = 64 * 2**20


def run(name: str, server: Server) -> int:
    """Answers each request in the file ``name``, and returns the exit status.

    The status is 2 if a line was invalid. A failure of the allocator counts as an answer.
    """
    status, unknown = 0, set[str]()
    for number, line in json_lines.read(name, MAX_LINE):
        result: JSON = {"id": None, "claims": []}
        try:
            request = json_lines.parse(line, MAX_LINE)
            result["id"] = request.get("id")
            names = _list(request, "claims", str, "names")
            result["claims"] = [{"name": item} for item in names]
            given = _gates(request)
            for gate in sorted(
                given.keys() - gates.KNOWN - unknown - {"DynamicResourceAllocation"}
            ):
                unknown.add(gate)
                terminal.notice(f"line {number}: the feature gate {gate!r} is ignored")
            with cluster.valid("the objects"):
                found = allocations(request, Server(server.minor, {**server.gates, **given}))
            for entry, allocation in zip(result["claims"], found, strict=False):
                entry["allocation"] = allocation
        except AllocatorFailed as error:
            result["error"] = " ".join(str(error).split())
        except (DraError, RecursionError) as error:
            result["error"], status = f"line {number}: {' '.join(str(error).split())}", 2
        json_lines.write(result)
    return status


def _list(request: JSON, field: str, kind: type, what: str) -> list[Any]:
    """Returns a field that must be a list of ``kind``. Only ``claims`` is required."""
    found = request.get(field, "" if field == "claims" else None)
    if found is None:
        return []
    if not isinstance(found, list) or not all(isinstance(item, kind) for item in found):
        raise InvalidValue(f"the field {field} must be a list of {what}")
    return found


def _gates(request: JSON) -> Mapping[str, bool]:
    found = request.get("featureGates") or {}
    if not isinstance(found, dict) or not all(isinstance(on, bool) for on in found.values()):
        raise InvalidValue("the field featureGates must map names to true or false")
    return found


def allocations(request: JSON, server: Server) -> list[JSON]:
    """Returns the allocation of each claim, or nothing if they do not fit. Raises DraError."""
    snapshot = ClusterSnapshot(whole=True, gates_off=gates.off_in(server.minor, server.gates))
    snapshot.minor = server.minor
    objects = [
        {"apiVersion": API_VERSION, **item} for item in _list(request, "objects", dict, "objects")
    ]
    known = set[tuple[object, ...]]()
    for number, item in enumerate(objects):
        if "kind" not in item:
            raise InvalidValue(f"objects[{number}] has no kind")
        metadata = item.get("metadata") or {}
        key = item["kind"], namespace_of(item), metadata.get("name")
        if key in known and item["kind"] in ("ResourceSlice", "ResourceClaim"):
            # Like the allocator, take both objects of one name.
            snapshot.add([item | {"metadata": metadata | {"name": f"{key[2]} {number:09}"}}])
        else:
            snapshot.add([item])
        known.add(key)
    name = request.get("node")
    if not isinstance(name, str) or not name:
        raise InvalidValue("the field node must be the name of a node")
    node = snapshot.find("Node", "default", name) or {"metadata": {"name": name}}
    wanted = list(_claims(request["claims"] or (), objects))
    claims: dict[int, Claim] = {id(item): claim_from_json(to_v1(item)) for item in wanted}
    missing = [claim for claim in claims.values() if claim.allocation is None]
    answer = allocate(missing, snapshot.classes, node, snapshot.devices, 10 * CHECKS_MAX)
    if answer.chosen is None:
        return []
    made = {
        key: claim.allocation or allocation_of(claim, answer.choices, name, uuid.uuid4)
        for key, claim in claims.items()
    }
    return [{"devices": {}} | model_codecs.ALLOCATION.write(made[id(item)]) for item in wanted]


def _claims(names: Sequence[str], objects: Sequence[JSON]) -> Iterator[JSON]:
    """Yields the ResourceClaim for each name.

    A name without a namespace means ``default``, or the only namespace that has such a claim.
    """
    claims = [item for item in objects if item["kind"] == "ResourceClaim"]
    for number, text in enumerate(names):
        namespace, _, name = text.rpartition("/")
        found = [item for item in claims if item["metadata"].get("name") == name]
        spaces = set(map(namespace_of, found))
        namespace = namespace or (min(spaces) if len(spaces) == 1 else "default")
        if not (own := [item for item in found if namespace_of(item) == namespace]):
            hint = f"; it is in namespace {listed(sorted(spaces))}" if spaces else ""
            raise InvalidValue(f"ResourceClaim {namespace}/{name} is not among the objects{hint}")
        yield own[min(names[:number].count(text), len(own) - 1)]
