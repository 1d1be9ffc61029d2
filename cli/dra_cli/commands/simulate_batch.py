"""``dra simulate --batch``: allocates the claims of each line on one node.

An invalid line does not end the batch: its result contains the error.
"""

from __future__ import annotations

import functools
import uuid
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from dra_cli import terminal
from dra_cli.inputs import cluster, json_lines, nulls, servers
from dra_cli.inputs.documents import STANDARD_INPUT, Document
from dra_core.allocation.allocator import gates
from dra_core.allocation.allocator.results import allocation_of
from dra_core.allocation.allocator.search import CHECKS_MAX, allocate
from dra_core.allocation.reasons import AllocatorFailed
from dra_core.cluster.snapshot import ClusterSnapshot, namespace_of
from dra_core.errors import DraError, InvalidValue, listed
from dra_core.model.claims import Claim
from dra_core.schema.servers import Server, nearest
from dra_core.wire import API_VERSION, JSON, claim_from_json, model_codecs, to_v1
from dra_service.manifests.lines import Place

#: Maximum bytes of a line.
MAX_LINE: Final = 64 * 2**20


def run(name: str, server: Server, *, is_version_given: bool) -> int:
    """Answers each request in the file ``name``, and returns the exit status.

    The status is 2 if a line was invalid. A failure of the allocator counts as an answer.
    """
    status = 0
    ignored_gates: set[str] = set()
    notice_once = functools.cache(terminal.notice)
    for number, line in json_lines.read(name, MAX_LINE):
        result: JSON = {"id": None, "claims": []}
        try:
            request = json_lines.parse(line, MAX_LINE)
            result["id"] = request.get("id")
            names = _list_field(request, "claims", str, "names")
            result["claims"] = [{"name": item} for item in names]
            request_gates = _gates(request)
            for gate in sorted(
                request_gates.keys() - gates.KNOWN - ignored_gates - {"DynamicResourceAllocation"}
            ):
                ignored_gates.add(gate)
                terminal.notice(f"line {number}: the feature gate {gate!r} is ignored")
            minor = server.minor
            if not is_version_given:
                objects = _list_field(request, "objects", dict, "objects")
                minor = nearest(servers.minor_of_files(objects, notice_once))
            with cluster.valid("the objects", functools.partial(_documents, request, name, number)):
                allocated = allocations(request, Server(minor, {**server.gates, **request_gates}))
            for entry, allocation in zip(result["claims"], allocated, strict=False):
                entry["allocation"] = allocation
        except AllocatorFailed as error:
            result["error"] = " ".join(str(error).split())
        except (DraError, RecursionError) as error:
            result["error"] = f"line {number}: {' '.join(str(error).split())}"
            status = 2
        json_lines.write(result)
    return status


def _documents(request: JSON, file: str, line: int) -> list[Document]:
    """Returns the objects of a request with their place, to name a mistake in them."""
    place = Place(STANDARD_INPUT if file == "-" else file, "", line)
    objects = _list_field(request, "objects", dict, "objects")
    return [Document(place.file, item, place) for item in objects]


def _list_field(request: JSON, field: str, kind: type, what: str) -> list[Any]:
    """Returns a field that must be a list of ``kind``. Only ``claims`` is required."""
    value = request.get(field, "" if field == "claims" else None)
    if value is None:
        return []
    if not isinstance(value, list) or not all(isinstance(item, kind) for item in value):
        raise InvalidValue(f"the field {field} must be a list of {what}")
    return value


def _gates(request: JSON) -> Mapping[str, bool]:
    value = request.get("featureGates") or {}
    if not isinstance(value, dict) or not all(isinstance(on, bool) for on in value.values()):
        raise InvalidValue("the field featureGates must map names to true or false")
    return value


def allocations(request: JSON, server: Server) -> list[JSON]:
    """Returns the allocation of each claim, or nothing if they do not fit. Raises DraError."""
    snapshot = ClusterSnapshot(whole=True, gates_off=gates.off_in(server.minor, server.gates))
    snapshot.minor = server.minor
    objects = [
        dict(nulls.dropped({"apiVersion": API_VERSION, **item}))
        for item in _list_field(request, "objects", dict, "objects")
    ]
    seen = set[tuple[object, ...]]()
    for number, item in enumerate(objects):
        if "kind" not in item:
            raise InvalidValue(f"objects[{number}] has no kind")
        metadata = item.get("metadata") or {}
        key = item["kind"], namespace_of(item), metadata.get("name")
        if key in seen and item["kind"] in ("ResourceSlice", "ResourceClaim"):
            # The allocator accepts two objects of one name, so rename this one to keep both.
            snapshot.add([item | {"metadata": metadata | {"name": f"{key[2]} {number:09}"}}])
        else:
            snapshot.add([item])
        seen.add(key)
    name = request.get("node")
    if not isinstance(name, str) or not name:
        raise InvalidValue("the field node must be the name of a node")
    node = snapshot.find("Node", "default", name) or {"metadata": {"name": name}}
    wanted = list(_find_claims(request["claims"] or (), objects))
    claims: dict[int, Claim] = {id(item): claim_from_json(to_v1(item)) for item in wanted}
    unallocated = [claim for claim in claims.values() if claim.allocation is None]
    answer = allocate(unallocated, snapshot.classes, node, snapshot.devices, 10 * CHECKS_MAX)
    if answer.chosen is None:
        return []
    allocation_by_claim = {
        key: claim.allocation or allocation_of(claim, answer.choices, name, uuid.uuid4)
        for key, claim in claims.items()
    }
    return [
        {"devices": {}} | model_codecs.ALLOCATION.write(allocation_by_claim[id(item)])
        for item in wanted
    ]


def _find_claims(names: Sequence[str], objects: Sequence[JSON]) -> Iterator[JSON]:
    """Yields the ResourceClaim for each name.

    A name without a namespace means ``default``, or the only namespace that has such a claim.
    """
    claims = [item for item in objects if item["kind"] == "ResourceClaim"]
    for number, text in enumerate(names):
        namespace, _, name = text.rpartition("/")
        with_name = [item for item in claims if item["metadata"].get("name") == name]
        namespaces = set(map(namespace_of, with_name))
        namespace = namespace or (min(namespaces) if len(namespaces) == 1 else "default")
        matches = [item for item in with_name if namespace_of(item) == namespace]
        if not matches:
            hint = f"; it is in namespace {listed(sorted(namespaces))}" if namespaces else ""
            raise InvalidValue(f"ResourceClaim {namespace}/{name} is not among the objects{hint}")
        # A repeated name means the next object of that name, as long as there is one.
        repetition = names[:number].count(text)
        yield matches[min(repetition, len(matches) - 1)]
