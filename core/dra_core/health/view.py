"""What the checks of a cluster look at."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from dra_core import times
from dra_core.allocation.devices import PublishedDevice
from dra_core.claims.snapshot import ClusterSnapshot
from dra_core.model.objects import empty_map


@dataclass(frozen=True, slots=True)
class ApiFacts:
    """What an API server tells about itself.

    ``versions`` are those of resource.k8s.io. ``gates`` has the feature gates of DRA, or None if
    the server does not tell them. ``clocks`` has the seconds by which each node is ahead of it.
    """

    minor: int  # 37 for Kubernetes 1.37
    versions: tuple[str, ...]
    gates: Mapping[str, bool] | None = None
    clocks: Mapping[str, float] = empty_map()


@dataclass(frozen=True, slots=True)
class View:
    """``before``: what has changed later may still be under way, and is not reported."""

    cluster: ClusterSnapshot
    before: datetime

    def devices(self) -> Iterator[PublishedDevice]:
        for pool in self.cluster.devices.pools():
            yield from pool.devices

    def lasts(self, since: Iterable[str | datetime | None]) -> bool:
        """Whether nothing has changed lately. Missing times are ignored."""
        known = (times.parse(item) if isinstance(item, str) else item for item in since if item)
        return all(time <= self.before for time in known)


def writes(metadata: Mapping[str, Any]) -> Iterator[str | None]:
    """The times at which an object was written, as far as its metadata tells."""
    yield metadata.get("creationTimestamp")
    for entry in metadata.get("managedFields") or ():
        yield entry.get("time")


def listed(names: Iterable[str], most: int = 3) -> str:
    """Returns for example ``a, b, c and 5 more``."""
    found = list(names)
    more = f" and {len(found) - most} more" if len(found) > most else ""
    return ", ".join(found[:most]) + more
