"""Lets the handlers start while an API is down, and tells kopf when it has returned.

kopf stops if the discovery of one API fails, and it reads all of them if a handler names no group.
By itself, it repeats the discovery only after a change of a CustomResourceDefinition.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Collection, Iterator
from dataclasses import replace
from functools import partial
from typing import Any, Final

import kopf
import structlog
from kopf._cogs.clients import scanning
from kopf._cogs.structs.references import Insights
from kopf._core.reactor import observation

from dra_operator.embedding.kopf_internals import REQUEST_ERRORS, wrapped

_log = structlog.get_logger(__name__)

Resources = Collection[kopf.Resource]
Read = Callable[..., Awaitable[Resources]]

#: Seconds between requests to an API that is down.
_PERIOD: Final = 5.0
#: kopf would log an error for each of those requests.
_SILENT: Final = logging.getLogger(f"{__name__}.requests")
_SILENT.setLevel(logging.CRITICAL)


@contextlib.contextmanager
def skipping(settings: kopf.OperatorSettings) -> Iterator[None]:
    """Enter this in the thread of the handlers' kopf, before it has logged in."""
    discovery = _Discovery(settings)
    with (
        wrapped(scanning, "_read_version", discovery.read_api),
        wrapped(scanning, "scan_resources", discovery.scan),
        wrapped(observation, "revise_resources", discovery.revise),
    ):
        yield


class _Discovery:
    def __init__(self, settings: kopf.OperatorSettings) -> None:
        self._settings = settings
        self._groups: set[str] = set()
        self._failed_groups: set[str] = set()
        #: By name of an APIService: its last answer. An outage must not end running watches.
        self._resources: dict[str, Resources] = {}
        #: By name of an APIService that is down: repeats the request.
        self._unavailable: dict[str, Read] = {}
        self._task: asyncio.Task[None] | None = None

    async def read_api(self, read: Read, **arguments: Any) -> Resources:
        group = arguments["group"]
        self._groups.add(group)
        if not group:  # kopf cannot start without the core API
            return await read(**arguments)
        name = f"{arguments['version']}.{group}"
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
        """kopf waits only for the indexes whose resources its first scan has found."""
        resources = await scan(**arguments)
        is_first = self._task is None
        if is_first and (indexes := self._blocked_indexes(resources)):
            _log.warning("handlers wait for the API of an index", indexes=indexes)
            while self._blocked_indexes(resources):
                await asyncio.sleep(_PERIOD)
                self._failed_groups.clear()
                resources = await scan(**arguments)
        return resources

    def _blocked_indexes(self, resources: Resources) -> list[str]:
        """Returns the indexes whose resource may belong to an API that is down."""
        if not self._failed_groups:
            return []
        blocked = []
        for index in kopf.get_default_registry()._indexing.get_all_handlers():  # noqa: SLF001
            if index.selector is None or index.selector.select(resources):
                continue
            if index.selector.group is None or index.selector.group in self._failed_groups:
                blocked.append(str(index.id))
        return blocked

    def revise(self, revise: Callable[..., None], **arguments: Any) -> None:
        """The first call comes from the task that observes resources until kopf stops."""
        revise(**arguments)
        observer = asyncio.current_task()
        if self._task is None and observer is not None:
            task = asyncio.create_task(self._poll(arguments["insights"], arguments["registry"]))
            observer.add_done_callback(lambda _: task.cancel())
            self._task = task

    async def _poll(self, insights: Insights, registry: kopf.OperatorRegistry) -> None:
        while True:
            await asyncio.sleep(_PERIOD)
            for name, read in list(self._unavailable.items()):
                try:
                    self._resources[name] = await read()
                    await self._discover_again(insights, registry)
                except REQUEST_ERRORS:
                    continue
                del self._unavailable[name]
                _log.info("API is no longer unavailable to handlers", api=name)

    async def _discover_again(self, insights: Insights, registry: kopf.OperatorRegistry) -> None:
        """Reads all groups, since a name without a group is resolved among all of them."""
        async with insights.revised:
            resources = await scanning.scan_resources(
                groups=self._groups, settings=self._settings, logger=_SILENT
            )
            observation.revise_resources(
                resources=resources, insights=insights, registry=registry, group=None
            )
            await insights.backbone.fill(resources=resources)
            insights.revised.notify_all()
