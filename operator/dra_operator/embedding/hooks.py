"""The kopf handlers that tie the operator to a user's kopf.

The operator runs a second kopf for itself, so the user's handlers see complete objects, with kopf's
usual annotations and finalizers.

A login handler connects the two. kopf logs in only after every startup handler has succeeded, so
the operator starts then. kopf watches nothing before it has logged in, so the login waits for the
Lease.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import weakref
from typing import Any, Final

import aiohttp
import kopf

from dra_core.errors import DraError
from dra_operator import own_handlers
from dra_operator.cache.kopf_settings import UNRESOLVED
from dra_operator.cache.session import create_session
from dra_operator.embedding import failed_watches, unavailable_apis
from dra_operator.embedding.supervisor import Supervisor
from dra_operator.embedding.watch_metric import WatchMetric
from dra_operator.manager import Manager
from dra_service.kube import official_client, transport
from dra_service.process import program

ID: Final = "dra-operator"
#: Seconds before a login is repeated.
_LOGIN: Final = 2.0


class Hooks:
    """Starts and stops the operator together with a user's kopf.

    It serves one run of kopf at a time, from :meth:`prepare` to :meth:`close`.
    """

    def __init__(self) -> None:
        self._supervisor: Supervisor
        self._cleanup = contextlib.ExitStack()

    def register(self) -> None:
        kopf.on.login(id=ID, errors=kopf.ErrorsMode.PERMANENT)(self._log_in_as_leader)
        kopf.on.probe(id=ID, errors=kopf.ErrorsMode.PERMANENT)(self._report_health)

    def prepare(
        self, settings: kopf.OperatorSettings, manager: Manager, control: program.Control
    ) -> None:
        """Get ready to start the operator. Call it in an async startup handler. Raises DraError."""
        for handler in logging.getLogger().handlers:
            handler.addFilter(_is_worth_logging)
        own_handlers.warn_of_finalizers_on_rules()
        client = self._cleanup.enter_context(contextlib.ExitStack())
        client.enter_context(official_client.default_to(manager.api.credentials))
        self._supervisor = Supervisor(manager, control, before_exit=client.close)
        self._cleanup.callback(self._stop_operator)
        metric = WatchMetric(manager.metrics.handlers_unwatched)
        self._cleanup.enter_context(failed_watches.restarting(metric))
        self._cleanup.enter_context(unavailable_apis.skipping(settings, metric))
        if not self._supervisor.owns_process:
            settings.process.ultimate_exiting_timeout = None  # kopf would send SIGKILL

    def close(self) -> None:
        """Stop the operator after kopf has returned. Raises DraError if a fault stopped kopf."""
        self._cleanup.close()

    def _stop_operator(self) -> None:
        self._supervisor.close()
        if self._supervisor.fault:
            raise DraError(self._supervisor.fault)

    async def _log_in_as_leader(self, **_: Any) -> kopf.AiohttpSession | None:
        """Start the operator, wait for its Lease, and return a session with its credentials.

        Returns None if the user has a login handler. The wait still applies, because kopf uses no
        login before all login handlers have returned.
        """
        supervisor = self._supervisor
        if supervisor.term is None:
            supervisor.start()
            await supervisor.wait_for_lease()
        else:
            await asyncio.sleep(_LOGIN)
        if _has_other_login():
            return None
        api = supervisor.manager.api
        session = create_session(api, weakref.WeakSet(), _pass_on)
        return kopf.AiohttpSession(server=api.url, aiohttp_session=session)

    async def _report_health(self, **_: Any) -> dict[str, str]:
        """Answers kopf's liveness probe with the operator's health checks."""
        checks = self._supervisor.manager.health()
        if failed := [f"{check.name}: {check.message}" for check in checks if not check.ok]:
            raise kopf.PermanentError("; ".join(failed))
        return {check.name: check.message for check in checks}


def _is_worth_logging(record: logging.LogRecord) -> bool:
    """Filters the operator's own requests and watch events out of the user's log.

    The operator shares the loggers of libraries, which log each request and each event.
    """
    if transport.IS_SENDING.get():
        return record.levelno >= logging.WARNING
    if record.threadName != "watches" or not record.name.startswith(("kopf", "asyncio")):
        return True
    is_expected = UNRESOLVED in str(record.msg) or "OS signals are ignored" in str(record.msg)
    return record.levelno >= logging.WARNING and not is_expected


def _has_other_login() -> bool:
    handlers = own_handlers.handlers_in(kopf.get_default_registry())
    return any(getattr(item, "activity", None) == "authentication" for item in handlers)


async def _pass_on(
    request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """An aiohttp middleware that changes nothing."""
    return await handler(request)
