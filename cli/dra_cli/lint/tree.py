"""Decides which of the objects that ``dra lint`` checks belong together.

A repository is not one cluster: ``dev/`` and ``prod/`` use the same names, and what a chart or an
operator installs is missing. So a name refers to the object in the nearest file. A missing object
is reported only within one folder, or among the files that the user has named.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Generic, TypeVar

from dra_core.model.requests import DeviceClass
from dra_core.model.slices import ResourceSlice
from dra_core.model.taints import DeviceTaint, DeviceTaintRule
from dra_core.schema.servers import DEFAULT_MINOR
from dra_core.wire import AnyObject

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Source:
    """The file of an object.

    ``path`` has the parts of its absolute path. ``in_tree`` is True if the file was found in a
    folder, and False if the user has named the file itself.
    """

    path: tuple[str, ...] = ()
    in_tree: bool = False

    @property
    def group(self) -> tuple[str, ...] | None:
        """Returns the file's folder, or None for named files, which are all for one cluster."""
        return self.path[:-1] if self.in_tree else None


class Nearest(Generic[T]):
    """An index that prefers items in the same file, and then those below the closest folder."""

    def __init__(self) -> None:
        #: Each item is stored under its key and every prefix of its file's path.
        self._below: dict[tuple[Hashable, tuple[str, ...]], list[T]] = defaultdict(list)

    def add(self, key: Hashable, source: Source, item: T) -> None:
        for length in range(len(source.path) + 1):
            self._below[key, source.path[:length]].append(item)

    def find(self, key: Hashable, source: Source) -> tuple[int, Sequence[T]]:
        """Returns how many path parts the nearest items share with ``source``, and those items.

        The number is -1 if no item has the key.
        """
        for length in range(len(source.path), -1, -1):
            if items := self._below.get((key, source.path[:length])):
                return length, items
        return -1, ()


@dataclass(frozen=True, eq=False)
class Published:
    """The slices and rules that stand for one cluster."""

    objects: Sequence[ResourceSlice | DeviceTaintRule]

    @cached_property
    def slices(self) -> list[ResourceSlice]:
        return [item for item in self.objects if isinstance(item, ResourceSlice)]

    @cached_property
    def drivers(self) -> frozenset[str]:
        return frozenset(item.spec.driver for item in self.slices)

    @cached_property
    def taints(self) -> list[DeviceTaint]:
        taints = [item.spec.taint for item in self.objects if isinstance(item, DeviceTaintRule)]
        taints += [t for item in self.slices for device in item.spec.devices for t in device.taints]
        return list({(taint.key, taint.value, taint.effect): taint for taint in taints}.values())

    @cached_property
    def attributes(self) -> frozenset[str]:
        return frozenset(
            name if "/" in name else f"{item.spec.driver}/{name}"
            for item in self.slices
            for device in item.spec.devices
            for name in device.attributes
        )

    @cached_property
    def node_resources(self) -> Mapping[str, set[str]]:
        """By driver: the resources of the node, such as cpu, that its devices need."""
        by_driver: dict[str, set[str]] = defaultdict(set)
        for item in self.slices:
            for device in item.spec.devices:
                by_driver[item.spec.driver] |= {
                    *device.node_allocatable,
                    *device.node_allocatable_136,
                }
        return by_driver


class Tree:
    """Looks up the classes, slices and rules that apply to an object, by where its file is."""

    def __init__(
        self,
        objects: Sequence[AnyObject],
        sources: Sequence[Source] = (),
        minor: int = DEFAULT_MINOR,
    ) -> None:
        """Without ``sources``, all objects are in one file."""
        #: The version of Kubernetes for which the objects are meant.
        self.minor = minor
        self._sources = dict(zip(map(id, objects), sources, strict=False))
        self._classes = Nearest[DeviceClass]()
        self._slices = Nearest[ResourceSlice]()
        #: The names of all DeviceClasses.
        self.class_names: set[str] = set()
        # The names of the classes that were exported from a cluster, by Source.group.
        self._of_cluster: dict[object, set[str]] = defaultdict(set)
        groups: dict[object, list[ResourceSlice | DeviceTaintRule]] = defaultdict(list)
        for item in objects:
            source = self.source(item)
            if isinstance(item, DeviceClass):
                self._classes.add(item.metadata.name, source, item)
                self.class_names.add(item.metadata.name)
                if item.metadata.uid:
                    self._of_cluster[source.group].add(item.metadata.name)
            elif isinstance(item, ResourceSlice | DeviceTaintRule):
                groups[source.group].append(item)
            if isinstance(item, ResourceSlice):
                self._slices.add(None, source, item)
        self._groups = {group: Published(members) for group, members in groups.items()}
        # These caches are keyed by the id() of what Nearest.find returns, which is () for no match.
        self._examples_cache: dict[int, Published] = {id(()): Published(())}
        self._class_cache: dict[int, DeviceClass | None] = {id(()): None}

    def source(self, item: AnyObject) -> Source:
        return self._sources.get(id(item)) or Source()

    def device_class(self, name: str, source: Source) -> DeviceClass | None:
        """Returns the DeviceClass of this name that is nearest to the file.

        Returns None if it is not given, or if equally near ones select different devices.
        """
        _, nearest = self._classes.find(name, source)
        if id(nearest) not in self._class_cache:
            same = all(item.spec.selectors == nearest[0].spec.selectors for item in nearest)
            self._class_cache[id(nearest)] = nearest[0] if same else None
        return self._class_cache[id(nearest)]

    def classes_of_cluster(self, source: Source) -> set[str]:
        """Returns the names of the classes that were read from the cluster of this file."""
        return self._of_cluster.get(source.group) or self._of_cluster.get(None) or set()

    def published(self, source: Source) -> Published:
        """Returns the slices and rules that describe the cluster for this file.

        Those in the file's folder are preferred, unless only the named files have slices.
        """
        candidates = [self._groups[g] for g in (source.group, None) if g in self._groups]
        for candidate in candidates:
            if candidate.slices:
                return candidate
        if candidates:
            return candidates[0]
        return self._examples_cache[id(())]

    def examples(self, source: Source) -> Published:
        """Returns the nearest slices: such devices exist, but the cluster may have others."""
        published = self.published(source)
        if published.slices:
            return published
        _, nearest = self._slices.find(None, source)
        return self._examples_cache.setdefault(id(nearest), Published(nearest))

    def pools(self, slices: Iterable[ResourceSlice]) -> Iterator[list[ResourceSlice]]:
        """Yields the slices of each pool, keeping copies in different folders or files apart.

        A pool's slices are split by folder, and by file if a folder has a slice's name twice. A
        part with all the slices that it announces is a pool of its own. The incomplete parts are
        taken to be one pool that is spread over files, or one for each folder if names repeat among
        them.
        """
        for pool_slices in _group_by(slices, lambda item: (item.spec.driver, item.spec.pool.name)):
            incomplete: list[ResourceSlice] = []
            for folder in _group_by(pool_slices, lambda item: self.source(item).group):
                repeated = len({item.metadata.name for item in folder}) < len(folder)
                for part in _group_by(folder, self.source) if repeated else [folder]:
                    if len(part) >= max(item.spec.pool.slice_count for item in part):
                        yield part
                    else:
                        incomplete += part
            if len({item.metadata.name for item in incomplete}) < len(incomplete):
                yield from _group_by(incomplete, lambda item: self.source(item).path[:-1])
            elif incomplete:
                yield incomplete


def _group_by(items: Iterable[T], key: Callable[[T], Hashable]) -> Iterable[list[T]]:
    groups: dict[Hashable, list[T]] = defaultdict(list)
    for item in items:
        groups[key(item)].append(item)
    return groups.values()
