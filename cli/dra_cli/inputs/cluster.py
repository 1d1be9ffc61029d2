"""Reads devices, claims and pods from an API server or from files."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import click
from click.shell_completion import CompletionItem

from dra_cli.inputs import api_facts
from dra_cli.inputs.connection import server_options
from dra_cli.inputs.documents import CLUSTER, load
from dra_core.allocation.nodes import requests
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import ApiNotFound, InvalidObject, InvalidValue
from dra_service.kube import snapshots
from dra_service.kube.snapshots import CORE, JSON, RESOURCES, Notice

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

_EXTENDED: Final = "DRAExtendedResource"
#: What to read besides the objects that decide about devices: URL path, kind, and what the
#: explanation lacks if the user may not read it. ``{}`` is the namespace.
_OPTIONAL: Final = (
    (
        f"{RESOURCES}/namespaces/{{}}/resourceclaimtemplates",
        "ResourceClaimTemplate",
        "missing ResourceClaimTemplates are not detected",
    ),
    (f"{CORE}/namespaces/{{}}/pods", "Pod", "pods that wait for a claim are not shown"),
    (f"{CORE}/namespaces/{{}}/events", "Event", "errors reported by the kubelet are not shown"),
)


@dataclass(frozen=True, slots=True)
class Subject:
    """The pod or claim to explain. ``kind`` is Pod or ResourceClaim."""

    kind: str
    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}"


def source_options(command: Callable[..., int]) -> Callable[..., int]:
    files = click.option(
        "-f",
        "--filename",
        "files",
        multiple=True,
        metavar="FILE|DIR|-",
        shell_complete=lambda _context, _, incomplete: [CompletionItem(incomplete, type="file")],
        help="Read all objects from files instead of a cluster. Can be repeated.",
    )
    return files(server_options(command))


def from_server(
    client: ApiClient, subject: Subject, cluster: ClusterSnapshot, notice: Notice
) -> JSON:
    """Returns the pod or claim, and adds related objects to ``cluster``. Raises ApiError."""
    try:
        found = client.request("GET", f"{_path(subject.kind, subject.namespace)}/{subject.name}")
    except ApiNotFound as error:
        client.request("GET", f"{RESOURCES}/deviceclasses", {"limit": "1"})  # has it DRA at all?
        raise ApiNotFound(f"{subject} does not exist") from error
    snapshots.read(client, cluster, subject.namespace, notice)
    snapshots.read_beside_blocked(client, cluster, [found])
    if subject.kind == "Pod" and any("/" in name for name in requests(found)):
        stored = any(item.spec.extended_resource_name for item in cluster.classes.values())
        cluster.drops_extended_resources = not stored and api_facts.is_off(client, _EXTENDED)
    for template, kind, missing in _OPTIONAL:
        if kind == "Pod" and subject.kind == "Pod":
            continue
        query = {"fieldSelector": f"involvedObject.name={subject.name}"} if kind == "Event" else {}
        path = template.format(subject.namespace)
        snapshots.read_if_allowed(client, cluster, path, kind, notice, missing=missing, query=query)
    return found


def names(client: ApiClient, kind: str, namespace: str) -> list[str]:
    """Returns the names of all pods, or all claims, in a namespace. Raises ApiError."""
    pages = client.pages(_path(kind, namespace), {})
    return [item["metadata"]["name"] for page in pages for item in page["items"]]


def _path(kind: str, namespace: str) -> str:
    root, plural = (CORE, "pods") if kind == "Pod" else (RESOURCES, "resourceclaims")
    return f"{root}/namespaces/{namespace}/{plural}"


@contextlib.contextmanager
def valid(source: str) -> Iterator[None]:
    """Converts errors caused by missing or mistyped fields in input files to InvalidObject."""
    try:
        yield
    except InvalidObject as error:
        raise InvalidObject(f"{source}: {error}") from error
    except (AttributeError, LookupError, TypeError) as error:
        raise InvalidObject(
            f"{source}: a field is missing or has the wrong type ({error}); try dra lint"
        ) from error


def read_files(files: Sequence[str], cluster: ClusterSnapshot, notice: Notice) -> None:
    """Adds all Kubernetes objects in the files to ``cluster``. Raises InvalidValue."""
    for name in files:
        for document in load(name, limits=CLUSTER):
            with valid(document.source):
                cluster.add([dict(document.data)])
    for text in cluster.devices.uncertain():
        notice(text)


def from_files(
    files: Sequence[str], subject: Subject, cluster: ClusterSnapshot, notice: Notice
) -> JSON:
    """Loads the files into ``cluster`` and returns the pod or claim. Raises InvalidValue."""
    read_files(files, cluster, notice)
    found = cluster.find(subject.kind, subject.namespace, subject.name)
    if found is None:
        known = ", ".join("/".join(key) for key in cluster.objects.get(subject.kind, {})) or "none"
        raise InvalidValue(f"{subject} is not in the files; they contain: {known}")
    if not cluster.knows_nodes:
        notice("the files contain no Nodes: taints, labels and resources of nodes are not checked")
    return found
