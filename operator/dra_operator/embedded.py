"""Runs the operator beside your own kopf handlers.

    kopf run --all-namespaces -m dra_operator.embedded my_handlers.py

The operator takes its settings from ``DRA_OPERATOR_*``, and runs in a thread with a kopf of its
own. Your handlers thus see complete objects, with kopf's usual annotations and finalizers. Their
kopf gets credentials only on the replica that holds the Lease, and ends if that is lost.
"""

from __future__ import annotations

import asyncio
import logging
import signal
import threading
import weakref
from typing import Any, Final, cast

import aiohttp
import click
import kopf
import structlog

from dra_core.errors import DraError, InvalidValue
from dra_operator import app, own_handlers
from dra_operator.cache.kopf_settings import UNRESOLVED
from dra_operator.cache.session import create_session
from dra_operator.manager import Manager
from dra_operator.process import config
from dra_service.process import logs, program, threads

_log = structlog.get_logger(__name__)

#: Of the handlers, and the key in kopf's memo.
_ID: Final = "dra-operator"
#: Seconds between checks of the operator's thread and the Lease.
_CHECK: Final = 0.2
#: Seconds before a login is repeated.
_LOGIN: Final = 2.0


class _Operator:
    def __init__(self, manager: Manager, control: program.Control) -> None:
        self.manager = manager
        self._control = control
        #: The term of the Lease in which the user's handlers have started.
        self.term: int | None = None
        #: Why the process has to end, if no signal has asked for that.
        self.fault = ""
        self._thread = threads.start("operator", self._run)
        self.guard = asyncio.create_task(self._guard())

    def _run(self) -> None:
        try:
            self.manager.run()
        except Exception as error:  # noqa: BLE001 - the guard ends the process
            self.fault = str(error) or repr(error)
            is_unexpected = not isinstance(error, DraError)
            _log.error("exiting after an error", error=self.fault, exc_info=is_unexpected)

    async def _guard(self) -> None:
        try:
            while self._thread.is_alive() and self.term in (None, self.manager.term()):
                await asyncio.sleep(_CHECK)
        except asyncio.CancelledError:
            await self.stop()  # kopf calls no cleanup handler if a startup handler has failed
            raise
        if self._control.stopping:
            return
        self.fault = self.fault or "the Lease is lost, so another replica may run the handlers"
        # kopf has no function with which a handler could stop it.
        if threading.current_thread() is threading.main_thread():
            signal.raise_signal(signal.SIGTERM)
        else:  # as under KopfRunner, where kopf handles no signals
            self._control.stop()
            raise SystemExit(self.fault)

    async def stop(self) -> None:
        self._control.stop()
        await asyncio.to_thread(self._thread.join)


@kopf.on.startup(id=_ID, errors=kopf.ErrorsMode.PERMANENT)
async def start(settings: kopf.OperatorSettings, memo: Any, **_: Any) -> None:
    control = program.Control()
    try:
        ours = _settings(is_clusterwide=settings.peering.clusterwide)
        logs.configure(ours.log_level, cast("logs.LogFormat", ours.log_format))
        for handler in logging.getLogger().handlers:
            handler.addFilter(_is_worth_logging)
        manager = await asyncio.to_thread(app.build, ours, control)
        memo[_ID] = _Operator(manager, control)
    except DraError as error:
        _fail_command(str(error), status=2 if isinstance(error, InvalidValue) else 1)
        raise kopf.PermanentError(str(error)) from None


def _settings(*, is_clusterwide: bool) -> config.Settings:
    settings = cast("config.Settings", config.parse([]))
    if not is_clusterwide and not settings.namespaces:
        raise InvalidValue(
            "kopf's --namespace does not limit evictions; set DRA_OPERATOR_NAMESPACE too, or use "
            "--all-namespaces"
        )
    return settings


def _fail_command(message: str, status: int) -> bool:
    """Make ``kopf run`` end with a message and no traceback. Returns False without that command."""

    def fail() -> None:
        click.echo(f"Error: {config.PROGRAM}: {message}", err=True)
        raise click.exceptions.Exit(status)

    if command := own_handlers.kopf_command():
        command.call_on_close(fail)
    return command is not None


def _is_worth_logging(record: logging.LogRecord) -> bool:
    """Both instances of kopf share their loggers, and ours would log a line for each event."""
    if record.threadName != "watches" or not record.name.startswith("kopf"):
        return True
    is_expected = UNRESOLVED in str(record.msg) or "OS signals are ignored" in str(record.msg)
    return record.levelno >= logging.WARNING and not is_expected


@kopf.on.login(id=_ID)
async def log_in_as_leader(memo: Any, **_: Any) -> kopf.AiohttpSession | None:
    """A standby waits here. In a startup handler it would not answer ``--liveness``.

    kopf uses the result of no login handler before all have returned.
    """
    operator: _Operator = memo[_ID]
    if operator.term is not None:
        await asyncio.sleep(_LOGIN)
    while operator.term is None:
        await asyncio.sleep(_CHECK)
        operator.term = operator.manager.term()
    if _has_other_login():
        return None
    api = operator.manager.api
    session = create_session(api, weakref.WeakSet(), _pass_on)
    return kopf.AiohttpSession(server=api.url, aiohttp_session=session)


def _has_other_login() -> bool:
    handlers = own_handlers.handlers_in(kopf.get_default_registry())
    logins = (item for item in handlers if getattr(item, "activity", None) == "authentication")
    return any(item.fn is not log_in_as_leader for item in logins)


async def _pass_on(
    request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    return await handler(request)


@kopf.on.probe(id=_ID, errors=kopf.ErrorsMode.PERMANENT)
async def report_health(memo: Any, **_: Any) -> dict[str, str]:
    checks = memo[_ID].manager.health()
    if failed := [f"{check.name}: {check.message}" for check in checks if not check.ok]:
        raise kopf.PermanentError("; ".join(failed))
    return {check.name: check.message for check in checks}


@kopf.on.cleanup(id=_ID, errors=kopf.ErrorsMode.PERMANENT)
async def stop(memo: Any, **_: Any) -> None:
    """kopf has stopped the user's handlers by now, so the Lease can be released."""
    operator: _Operator = memo[_ID]
    await operator.stop()
    operator.guard.cancel()
    if operator.fault and not _fail_command(operator.fault, status=1):
        raise kopf.PermanentError(operator.fault)
