"""Watches the devices of a cluster, and the claims that use them."""

from __future__ import annotations

import threading
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from queue import SimpleQueue
from typing import TYPE_CHECKING, Final

from dra_core.cluster.inventory import is_noted
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import ApiError, ApiForbidden, ApiNotFound
from dra_core.repair import repair_policy
from dra_core.wire import JSON
from dra_core.wire.versions import GROUP, VERSIONS
from dra_service.kube.snapshots import CORE, RESOURCES, Notice

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient
    from dra_service.kube.watch import WatchEvent

#: Seconds to wait for further changes after the first one, since related changes arrive together.
_PAUSE: Final = 0.5


class WatchedSnapshot(ClusterSnapshot):
    """A snapshot of the cluster that is kept up to date by watching the API server.

    It remembers which objects it loaded, to notice if one is deleted before the watch starts.
    """

    def __init__(self) -> None:
        super().__init__(whole=True)
        #: The metadata of the objects, by kind.
        self.seen: defaultdict[str, list[JSON]] = defaultdict(list)

    def add(self, items: Iterable[JSON]) -> None:
        for item in items:
            self.seen[item["kind"]].append(item["metadata"])
            super().add([item])


class _OutageNotices:
    """Prints one notice when the API server is lost, and one when all watches have it again."""

    def __init__(self, notice: Notice) -> None:
        self._notice = notice
        self._lock = threading.Lock()
        self._failing: set[str] = set()

    def report(self, reader: str, error: ApiError | None) -> None:
        with self._lock:
            was_lost = bool(self._failing)
            if error:
                self._failing.add(reader)
            else:
                self._failing.discard(reader)
            if self._failing and not was_lost:
                self._notice(f"lost the API server, so the list may be outdated; retrying: {error}")
            elif was_lost and not self._failing:
                self._notice("the API server is back")


def follow(
    client: ApiClient, cluster: WatchedSnapshot, namespace: str, notice: Notice
) -> Iterator[None]:
    """Watches the API server and yields after each update of ``cluster``. Raises ApiError.

    If the user may not watch claims in all namespaces, only ``namespace`` is watched.
    """
    rule_paths = [
        f"/apis/{GROUP}/{version}/devicetaintrules" for version in VERSIONS["DeviceTaintRule"]
    ]
    claim_paths = [
        f"{RESOURCES}/resourceclaims",
        f"{RESOURCES}/namespaces/{namespace}/resourceclaims",
    ]
    events: SimpleQueue[WatchEvent | ApiError] = SimpleQueue()
    outages = _OutageNotices(notice)
    for kind, paths in (
        ("ResourceSlice", [f"{RESOURCES}/resourceslices"]),
        ("DeviceTaintRule", rule_paths),
        ("ResourceClaim", claim_paths),
        ("Pod", [f"{CORE}/pods", f"{CORE}/namespaces/{namespace}/pods"]),
        ("DeviceRepairPolicy", [repair_policy.PATH]),
    ):
        seen = cluster.seen.pop(kind, [])
        reader = partial(_watch_kind, client, kind, paths, seen, events, outages=outages)
        threading.Thread(target=reader, name=kind, daemon=True).start()
    while True:
        batch = [events.get()]
        time.sleep(_PAUSE)
        while not events.empty():
            batch.append(events.get())
        for event in batch:
            if isinstance(event, ApiError):
                raise event
            is_irrelevant_pod = event.object.get("kind") == "Pod" and not is_noted(event.object)
            cluster.change("DELETED" if is_irrelevant_pod else event.kind, event.object)
        yield


def _watch_kind(
    client: ApiClient,
    kind: str,
    paths: Sequence[str],
    seen: Sequence[JSON],
    events: SimpleQueue[WatchEvent | ApiError],
    *,
    outages: _OutageNotices,
) -> None:
    """Watches the first API path in ``paths`` that the user may watch, and queues the events."""
    from dra_service.kube import watch  # noqa: PLC0415 (it imports the package kubernetes)

    report = partial(outages.report, kind)
    for path in paths:
        has_events = False
        try:
            for event in watch.follow(client, path, kind, seen=seen, report=report):
                has_events = True
                events.put(event)
        except ApiError as error:
            # Pods and policies only add device health and repair phases. If they cannot be watched,
            # the command goes on with what it has already read.
            is_needed = kind not in ("Pod", "DeviceRepairPolicy")
            if (has_events and is_needed) or not isinstance(error, ApiForbidden | ApiNotFound):
                events.put(error)
                return
            report(None)  # a server that refuses the watch is still reachable
