"""Reads, watches and writes the ResourceSlices of one publisher at the API server."""

from __future__ import annotations

import contextlib
import threading
import uuid
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import takewhile
from typing import Any, Final
from urllib.parse import quote

import structlog

from dra_core import wire
from dra_core.errors import ApiError, ApiExpired, ApiInvalid, ApiNotFound, ApiUnavailable
from dra_core.names import DriverName, NodeName
from dra_driver.publishing.conflicts import NodePool, names_in_use
from dra_driver.publishing.other_drivers import OtherDrivers
from dra_driver.publishing.rate_limits import BACKOFF, NotPublishing
from dra_driver.publishing.slice_store import Scope, owners
from dra_service.kube.client import JSON, ApiClient
from dra_service.kube.watch import ListResult, WatchEvent, list_all, list_and_watch, watch
from dra_service.process.retries import retry_after

_log = structlog.get_logger(__name__)

_PATH: Final = f"/apis/{wire.API_VERSION}/resourceslices"
#: Content type of a table with the names, nodes and pools of slices. Whole slices would take much
#: more memory, because they contain all devices.
_TABLE: Final = "application/json;as=Table;g=meta.k8s.io;v=v1"


class SliceClient:
    """Sends the API requests for one driver's ResourceSlices. All methods may raise ApiError.

    With ``others``, the node's list and watch cover all drivers, and the slices of other drivers
    are stored in ``others``.
    """

    def __init__(
        self,
        api: ApiClient,
        driver: DriverName,
        node: NodeName | None,
        others: OtherDrivers | None = None,
    ) -> None:
        self._api = api
        self._others = others
        self._node = node
        self._driver = driver
        # An empty value selects slices without nodeName.
        self._queries = {Scope.SHARED: {"fieldSelector": f"spec.driver={driver},spec.nodeName="}}
        if node:
            own_slices = f"spec.driver={driver},spec.nodeName={node}"
            node_slices = f"spec.nodeName={node}"
            selector = own_slices if others is None else node_slices
            self._queries[Scope.NODE] = {"fieldSelector": selector}

    def owner(self) -> JSON | None:
        """Returns an owner reference to the Node, so that the slices are deleted with the Node."""
        if self._node is None:
            return None
        try:
            node = self._api.request("GET", f"/api/v1/nodes/{quote(self._node, safe='')}")
        except ApiNotFound as error:
            raise ApiNotFound(f"Node {self._node!r} does not exist; check --node-name") from error
        metadata = node.get("metadata") or {}
        if not metadata.get("uid") or not metadata.get("name"):
            raise ApiUnavailable(
                f"the API server returned Node {self._node!r} without a name or UID"
            )
        return {
            "apiVersion": "v1",
            "kind": "Node",
            "name": metadata["name"],
            "uid": metadata["uid"],
            "controller": True,
        }

    def minor_version(self) -> int:
        return self._api.minor_version()

    def list(self, scope: Scope) -> ListResult:
        listed = list_all(self._api, _PATH, self._queries[scope])
        items = tuple(item for item in listed.items if self._is_own(scope, item))
        if self._others and scope is Scope.NODE:
            self._others.replace(item for item in listed.items if not self._is_own(scope, item))
        return ListResult(items, listed.resource_version)

    def watch(self, scope: Scope, resource_version: str) -> Iterator[WatchEvent]:
        for event in watch(self._api, _PATH, self._queries[scope], resource_version):
            if event.kind == "BOOKMARK" or self._is_own(scope, event.object):
                yield event
            elif self._others and scope is Scope.NODE:
                self._others.update(event.object, deleted=event.kind == "DELETED")
                yield WatchEvent("BOOKMARK", event.object)
            else:  # the slice may have belonged to this publisher before this change
                yield WatchEvent("DELETED", event.object)

    def node_pool_names(self, names: Collection[str] | None) -> Mapping[str, str] | None:
        """Maps each pool name that belongs to another node to a description of its slice.

        Looks only for ``names``, if given. Returns None if the server cannot do that (before 1.37).
        """
        terms = [""] if names is None else [f",spec.pool.name={name}" for name in sorted(names)]
        try:
            node_pools = [item for term in terms for item in self._node_pools(term)]
        except ApiInvalid:
            if names is None:
                raise
            return None
        return names_in_use(node_pools, self._node)

    def _node_pools(self, term: str) -> Iterator[NodePool]:
        query = {"fieldSelector": f"spec.driver={self._driver}{term}"}
        for page in self._api.pages(_PATH, query, accept=_TABLE):
            columns = [column.get("name") for column in page.get("columnDefinitions") or []]
            if "Node" not in columns or "Pool" not in columns:
                raise ApiUnavailable(
                    f"the API server's Table for {_PATH} lacks the columns Node and Pool"
                )
            for row in page.get("rows") or []:
                cells = dict(zip(columns, row["cells"], strict=True))
                metadata = row["object"]["metadata"]
                nodes = owners(row["object"])
                if node := cells["Node"] or next(iter(nodes), ""):
                    created = str(metadata.get("creationTimestamp"))
                    yield NodePool(created, node, metadata["name"], cells["Pool"])

    def _is_own(self, scope: Scope, item: Mapping[str, Any]) -> bool:
        if scope is Scope.NODE:
            return self._others is None or item["spec"]["driver"] == self._driver
        nodes = owners(item)
        return self._node in nodes if self._node else not nodes

    def create(self, body: JSON) -> JSON:
        return self._api.request("POST", _PATH, None, body)

    def dry_run(self, body: JSON) -> JSON:
        metadata = {k: v for k, v in body["metadata"].items() if k == "ownerReferences"}
        named = body | {"metadata": metadata | {"name": f"dry-run-{uuid.uuid4().hex}"}}
        return self._api.request("POST", _PATH, {"dryRun": "All"}, named)

    def update(self, body: JSON) -> JSON:
        """Replace a slice. Raises ApiConflict if another client has changed it."""
        return self._api.request("PUT", f"{_PATH}/{body['metadata']['name']}", None, body)

    def delete(self, name: str, uid: str) -> None:
        """Delete a slice. Raises ApiConflict if the slice with this name has another UID."""
        try:
            options = {"kind": "DeleteOptions", "apiVersion": "v1", "preconditions": {"uid": uid}}
            self._api.request("DELETE", f"{_PATH}/{name}", None, options)
        except ApiNotFound:
            _log.debug("slice already deleted", slice=name)


@dataclass(frozen=True, slots=True)
class Relisted:
    """A complete list of one scope's slices, which replaces the cached ones."""

    scope: Scope
    items: tuple[dict[str, object], ...]


class SliceWatch:
    """Lists and watches the driver's slices: those of this node, or those without ``nodeName``.

    A watch for slices without ``nodeName`` receives such slices from the whole cluster. A driver on
    a node therefore starts that watch only if it publishes such slices itself. With ``eager``, it
    lists them at startup anyway, to find those that it published earlier.
    """

    def __init__(self, api: SliceClient, scope: Scope, *, eager: bool = True) -> None:
        self._eager = eager
        self._api = api
        self._scope = scope
        self._stopping = threading.Event()
        self.enabled = threading.Event()

    def stop(self) -> None:
        self._stopping.set()
        self.enabled.set()

    def run(self, handle: Callable[[Relisted | WatchEvent], None]) -> None:
        if not self._eager and self.enabled.wait() and self._stopping.is_set():
            return
        with contextlib.suppress(NotPublishing):
            read = partial(self._api.list, self._scope)
            for update in list_and_watch(read, self._changes, self._back_off):
                if isinstance(update, WatchEvent):
                    handle(update)
                    continue
                handle(Relisted(self._scope, update.items))
                if update.items or self._scope is Scope.NODE:
                    self.enabled.set()
                self.enabled.wait()

    def _changes(self, version: str) -> Iterator[WatchEvent]:
        if self._stopping.is_set():
            raise NotPublishing
        return takewhile(
            lambda _: not self._stopping.is_set(), self._api.watch(self._scope, version)
        )

    def _back_off(self, error: Exception, failures: int) -> None:
        if not isinstance(error, ApiError | NotPublishing):
            _log.exception("unexpected error while watching slices")
        elif not isinstance(error, ApiExpired) and not self._stopping.is_set():
            scope = self._scope.value
            _log.warning("failed to watch slices", scope=scope, error=str(error), failures=failures)
        if self._stopping.wait(BACKOFF.delay(failures, retry_after(error))):
            raise NotPublishing
