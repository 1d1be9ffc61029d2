"""Collects which Events a command needs, and then lists those of the cluster only once.

kube-apiserver caches no Events, and has no index for them. Each list reads all Events of its
namespace, or of the cluster, from etcd, however few of them the field selector lets through.
"""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable
from typing import TYPE_CHECKING, Final
from urllib.parse import quote

from dra_core.cluster.snapshot import ClusterSnapshot, namespace_of
from dra_core.errors import ApiForbidden
from dra_core.wire import JSON

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

#: For more namespaces than this, one list of the whole cluster replaces a list for each.
FEW_NAMESPACES: Final = 3
#: Most Events of a cluster have one of these reasons. A field selector cannot say "or", but it can
#: leave them out, so that the API server need not encode and send them.
_COMMON_REASONS: Final = (
    *("Scheduled", "Pulling", "Pulled", "Created", "Started", "Killing", "Unhealthy", "BackOff"),
    *("SuccessfulCreate", "SuccessfulDelete", "Completed", "FailedScheduling", "FailedMount"),
)


class WantedEvents:
    """Say what is needed, and then call :meth:`read`."""

    def __init__(self) -> None:
        self._everywhere: set[str] = set()
        #: By namespace: reasons that are wanted there.
        self._in_namespace: defaultdict[str, set[str]] = defaultdict(set)
        #: The same, if the user may not list the Events of all namespaces.
        self._fallbacks: defaultdict[str, set[str]] = defaultdict(set)
        #: By namespace: the names of the pods whose Events are all wanted; None for every pod.
        self._pods: dict[str, Collection[str] | None] = {}
        #: What the user misses without the right to list all Events, if that deserves a notice.
        self._missing = ""

    def everywhere(self, reasons: Iterable[str], fallback: str = "default") -> None:
        """Those of all namespaces, or else of ``fallback``. Events about Nodes are in default."""
        reasons = set(reasons)
        self._everywhere |= reasons
        self._fallbacks[fallback] |= reasons

    def required_everywhere(self, reason: str, *, missing: str) -> None:
        """Without these, the kind counts as unlisted, and the notice ends with ``missing``."""
        self._everywhere.add(reason)
        self._missing = missing

    def in_namespace(self, namespace: str, reasons: Iterable[str]) -> None:
        self._in_namespace[namespace].update(reasons)

    def about_pods(self, namespace: str, names: Collection[str] | None) -> None:
        self._pods[namespace] = names

    def read(
        self, client: ApiClient, cluster: ClusterSnapshot, notice: Callable[[str], None]
    ) -> None:
        """Add the wanted Events to ``cluster``, as far as the user may. Raises ApiError."""
        with_pods = len(self._pods) > FEW_NAMESPACES
        has_all = False
        if self._everywhere or with_pods or len(self._in_namespace) > FEW_NAMESPACES:
            with contextlib.suppress(ApiForbidden):
                selector = "" if with_pods else _selector(self._reasons())
                _list(client, cluster, "", selector, self._is_wanted)
                has_all = True
        if not has_all:
            self._read_each_namespace(client, cluster)
        if not (has_all and with_pods):
            self._read_about_pods(client, cluster, notice)
        if self._missing and not has_all:
            cluster.unlisted.add("Event")
            notice(f"not allowed to list Events: {self._missing}")

    def _read_each_namespace(self, client: ApiClient, cluster: ClusterSnapshot) -> None:
        for namespace in sorted({*self._in_namespace, *self._fallbacks}):
            reasons = self._in_namespace[namespace] | self._fallbacks[namespace]
            with contextlib.suppress(ApiForbidden):
                is_wanted = _has_reason(reasons)
                _list(client, cluster, namespace, _selector(reasons), is_wanted)

    def _read_about_pods(
        self, client: ApiClient, cluster: ClusterSnapshot, notice: Callable[[str], None]
    ) -> None:
        for namespace, names in sorted(self._pods.items()):
            field = f"name={min(names)}" if names and len(names) == 1 else "kind=Pod"
            try:
                _list(client, cluster, namespace, f"involvedObject.{field}", self._is_wanted)
            except ApiForbidden:
                cluster.unlisted.add("Event")
                notice("not allowed to list Events: errors reported by the kubelet are not shown")
                return

    def _reasons(self) -> set[str]:
        return self._everywhere.union(*self._in_namespace.values())

    def _is_wanted(self, event: JSON) -> bool:
        reason = event.get("reason")
        if reason in self._everywhere or reason in self._in_namespace.get(namespace_of(event), ()):
            return True
        involved = event.get("involvedObject") or {}
        names = self._pods.get(namespace_of(event), ())
        is_pod = (involved.get("kind") or "Pod") == "Pod"
        return is_pod and (names is None or involved.get("name") in names)


def _selector(reasons: Collection[str]) -> str:
    if len(reasons) == 1:
        return f"reason={min(reasons)}"
    return ",".join(f"reason!={reason}" for reason in _COMMON_REASONS if reason not in reasons)


def _list(
    client: ApiClient,
    cluster: ClusterSnapshot,
    namespace: str,
    selector: str,
    is_wanted: Callable[[JSON], bool],
) -> None:
    scope = f"/namespaces/{quote(namespace, safe='')}" if namespace else ""
    query = {"fieldSelector": selector} if selector else None
    for page in client.pages(f"/api/v1{scope}/events", query):
        events = filter(is_wanted, page.get("items") or ())
        cluster.add({"apiVersion": "v1", **event, "kind": "Event"} for event in events)


def _has_reason(reasons: Collection[str]) -> Callable[[JSON], bool]:
    return lambda event: event.get("reason") in reasons
