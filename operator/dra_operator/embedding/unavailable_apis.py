"""Lets the handlers start while an API is down, and tells kopf when it has returned.

kopf stops if the discovery of one API fails, and it reads all of them if a handler names no group.
By itself, it repeats the discovery only after a change of a CustomResourceDefinition.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from dataclasses import replace
from functools import partial
from typing import Any, Final

import kopf
import structlog
from kopf._cogs.clients import scanning
from kopf._cogs.structs.references import Insights, Selector
from kopf._core.reactor import observation

from dra_operator.embedding.kopf_internals import REQUEST_ERRORS, watched_selectors, wrapped
from dra_operator.embedding.watch_metric import WatchMetric, resource_name

_log = structlog.get_logger(__name__)

Resources = Collection[kopf.Resource]
Read = Callable[..., Awaitable[Resources]]

#: Seconds between requests to an API that is down.
_PERIOD: Final = 5.0
#: A muted logger for discovery, because kopf would log an error for each failed request.
_SILENT: Final = logging.getLogger(f"{__name__}.requests")
_SILENT.setLevel(logging.CRITICAL)


@contextlib.contextmanager
def skipping(settings: kopf.OperatorSettings, metric: WatchMetric) -> Iterator[None]:
    """Make kopf's discovery skip the APIs that are down, and retry them in the background.

    Enter this context in the thread that runs the handlers' kopf, before it has logged in.
    """
    discovery = _Discovery(settings, metric)
    with (
        wrapped(scanning, "_read_version", discovery.read_api),
        wrapped(scanning, "scan_resources", discovery.scan),
        wrapped(observation, "revise_resources", discovery.revise),
    ):
        yield


class _Discovery:
    """Wraps three of kopf's discovery functions. Each wrapper gets the original first."""

    def __init__(self, settings: kopf.OperatorSettings, metric: WatchMetric) -> None:
        self._metric = metric
        #: The resources that the metric reports because their API is down.
        self._reported: set[str] = set()
        self._settings = settings
        #: The API groups that kopf has tried to read, and those for which that has failed.
        self._groups: set[str] = set()
        self._failed_groups: set[str] = set()
        #: The last known resources of each APIService, so that an outage does not end its watches.
        self._resources: dict[str, Resources] = {}
        #: By name of an APIService that is down: a function that repeats its discovery request.
        self._unavailable: dict[str, Read] = {}
        #: Runs :meth:`_poll`. It is None until kopf has applied its first scan.
        self._task: asyncio.Task[None] | None = None

    async def read_api(self, read: Read, **arguments: Any) -> Resources:
        """Returns the resources of one API version, or the last known ones if it is down."""
        group = arguments["group"]
        self._groups.add(group)
        if not group:  # kopf cannot start without the core API
            return await read(**arguments)
        name = f"{arguments['version']}.{group}"
        # Turn off kopf's own retries, so that an API that is down fails at once.
        networking = replace(self._settings.networking, error_backoffs=())
        arguments.update(settings=replace(self._settings, networking=networking), logger=_SILENT)
        try:
            self._resources[name] = await read(**arguments)
        except REQUEST_ERRORS as error:
            self._failed_groups.add(group)
            if name not in self._unavailable:
                _log.warning(
                    "API is unavailable to handlers",
                    api=name,
                    error=repr(error),
                    advice="handlers of its resources start when it returns; "
                    f"see kubectl describe apiservice {name}",
                )
            self._unavailable[name] = partial(read, **arguments)
        return self._resources.get(name, ())

    async def scan(self, scan: Read, **arguments: Any) -> Resources:
        """Returns all resources. The first scan waits for the APIs that an index may need.

        kopf waits only for the indexes whose resources its first scan has found.
        """
        resources = await scan(**arguments)
        is_first = self._task is None
        if not is_first:
            return resources
        if indexes := self._blocked_indexes(resources):
            _log.warning(
                "handlers wait for the API of an index", indexes=[name for name, _ in indexes]
            )
            while indexes := self._blocked_indexes(resources):
                self._report(selector for _, selector in indexes)
                await asyncio.sleep(_PERIOD)
                self._failed_groups.clear()
                resources = await scan(**arguments)
        return resources

    def _blocked_indexes(self, resources: Resources) -> list[tuple[str, Selector]]:
        """Returns the indexes whose resource may belong to an API that is down."""
        if not self._failed_groups:
            return []
        blocked = []
        for index in kopf.get_default_registry()._indexing.get_all_handlers():  # noqa: SLF001
            if index.selector is None or index.selector.select(resources):
                continue
            if index.selector.group is None or index.selector.group in self._failed_groups:
                blocked.append((str(index.id), index.selector))
        return blocked

    def revise(self, revise: Callable[..., None], **arguments: Any) -> None:
        """Let kopf apply the discovered resources, and at the first call start :meth:`_poll`.

        That call comes from a task that runs until kopf stops, so the polling ends with it.
        """
        revise(**arguments)
        self._report_undiscovered(arguments["insights"], arguments["registry"])
        observer = asyncio.current_task()
        if self._task is None and observer is not None:
            task = asyncio.create_task(self._poll(arguments["insights"], arguments["registry"]))
            observer.add_done_callback(lambda _: task.cancel())
            self._task = task

    async def _poll(self, insights: Insights, registry: kopf.OperatorRegistry) -> None:
        """Retry the APIs that are down, and repeat the discovery when one returns."""
        while True:
            await asyncio.sleep(_PERIOD)
            for name, read in list(self._unavailable.items()):
                try:
                    self._resources[name] = await read()
                    await self._discover_again(insights, registry)
                except REQUEST_ERRORS:
                    continue
                del self._unavailable[name]
                self._report_undiscovered(insights, registry)
                _log.info("API is no longer unavailable to handlers", api=name)

    async def _discover_again(self, insights: Insights, registry: kopf.OperatorRegistry) -> None:
        """Make kopf discover its resources again.

        This reads all groups, since a name without a group is resolved among all of them.
        """
        async with insights.revised:
            resources = await scanning.scan_resources(
                groups=self._groups, settings=self._settings, logger=_SILENT
            )
            observation.revise_resources(
                resources=resources, insights=insights, registry=registry, group=None
            )
            await insights.backbone.fill(resources=resources)
            insights.revised.notify_all()

    def _report_undiscovered(self, insights: Insights, registry: kopf.OperatorRegistry) -> None:
        """Report the handlers for which kopf has no watch, since their API may be down."""
        undiscovered = []
        for selector in watched_selectors(registry):
            if selector.select(insights.watched_resources):
                continue
            if any(_may_serve(api, selector) for api in self._unavailable):
                undiscovered.append(selector)
        self._report(undiscovered)

    def _report(self, selectors: Iterable[Selector]) -> None:
        """Make the metric report exactly these resources as unwatched because of their API."""
        names = set(map(_name_of, selectors))
        for name in self._reported - names:
            self._metric.remove(name, _always_failing)
        for name in names - self._reported:
            self._metric.add(name, _always_failing)
        self._reported = names


def _always_failing() -> bool:
    return True


def _may_serve(api: str, selector: Selector) -> bool:
    version, _, group = api.partition(".")
    return selector.group in (None, group) and selector.version in (None, version)


def _name_of(selector: Selector) -> str:
    """Names a resource as its handler does. ``*`` stands for a function, or ``kopf.EVERYTHING``."""
    for field in ("any_name", "plural", "singular", "kind", "shortcut", "category"):
        name = getattr(selector, field)
        if isinstance(name, str):
            return resource_name(name, selector.group)
    return resource_name("*", selector.group)
