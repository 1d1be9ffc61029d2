"""The input data for the cluster checks of ``dra doctor``."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from dra_core import times
from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.model.objects import empty_map


@dataclass(frozen=True, slots=True)
class ApiFacts:
    """The versions and feature gates of an API server, and the clock skew of nodes.

    ``versions`` lists the served versions of resource.k8s.io. ``gates`` is None if the feature
    gates are unknown. ``clocks`` maps each node to the seconds that it is ahead of the API server.
    """

    minor: int  # 37 for a server that is, or emulates, Kubernetes 1.37
    versions: tuple[str, ...]
    gates: Mapping[str, bool] | None = None
    clocks: Mapping[str, float] = empty_map()


@dataclass(frozen=True, slots=True)
class View:
    """The objects of the cluster that ``dra doctor`` checks.

    Problems that began after the time ``before`` are not reported, because they may be transient.
    """

    cluster: ClusterSnapshot
    before: datetime
    #: The feature gates of the API server, as far as they are known.
    gates: Mapping[str, bool] = empty_map()
    #: Whether Cluster Autoscaler's status ConfigMap was found. Snapshots do not record this.
    has_autoscaler_status: bool = False

    def devices(self) -> Iterator[PublishedDevice]:
        for pool in self.cluster.devices.pools():
            yield from pool.devices

    def lasts(self, since: Iterable[str | datetime | None]) -> bool:
        """Returns whether a problem is old enough to report: no time in ``since`` is too recent."""
        moments = (times.parse(item) if isinstance(item, str) else item for item in since if item)
        return all(time <= self.before for time in moments)


def writes(metadata: Mapping[str, Any]) -> Iterator[str | None]:
    """Yields an object's ``creationTimestamp`` and the times in its ``managedFields``."""
    yield metadata.get("creationTimestamp")
    for entry in metadata.get("managedFields") or ():
        yield entry.get("time")
