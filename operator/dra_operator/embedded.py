"""Runs the operator beside your own kopf handlers.

    kopf run --all-namespaces -m dra_operator.embedded my_handlers.py

The operator takes its settings from ``DRA_OPERATOR_*``. ``embedding/hooks.py`` has the mechanism.
"""

from __future__ import annotations

import asyncio
import sys
from functools import partial
from typing import Any, Final, NoReturn, cast

import click
import kopf

from dra_core.errors import DraError, InvalidValue
from dra_operator import app, own_handlers
from dra_operator.embedding import hooks
from dra_operator.process import config
from dra_service.process import logs, program

_HOOKS: Final = hooks.Hooks()


@kopf.on.startup(id=hooks.ID, errors=kopf.ErrorsMode.PERMANENT)
async def start(settings: kopf.OperatorSettings, **_: Any) -> None:
    """Build the operator. It starts later, when kopf logs in."""
    command = own_handlers.kopf_command()
    control = program.Control()
    try:
        operator_settings = _settings(is_clusterwide=settings.peering.clusterwide)
        logs.configure(
            operator_settings.log_level, cast("logs.LogFormat", operator_settings.log_format)
        )
        manager = await asyncio.to_thread(app.build, operator_settings, control)
        _HOOKS.prepare(settings, manager, control)
    except DraError as error:
        if command:
            command.call_on_close(partial(_fail_command, error))
        raise kopf.PermanentError(str(error)) from None
    if command:
        command.call_on_close(_finish_command)


@kopf.on.cleanup(id=hooks.ID, errors=kopf.ErrorsMode.PERMANENT)
async def stop(**_: Any) -> None:
    """Stop the operator in a program that calls kopf itself.

    Under ``kopf run``, :func:`_finish_command` does that instead, after kopf has returned.
    """
    if not own_handlers.kopf_command():
        await asyncio.to_thread(_HOOKS.close)


def _settings(*, is_clusterwide: bool) -> config.Settings:
    settings = cast("config.Settings", config.parse([]))
    if not is_clusterwide and not settings.namespaces:
        raise InvalidValue(
            "kopf's --namespace does not limit evictions; set DRA_OPERATOR_NAMESPACE too, or use "
            "--all-namespaces"
        )
    if settings.handlers:
        raise InvalidValue(
            f"the setting handlers ({settings.handlers}) is for dra-operator; remove it, and name "
            "the file as an argument of kopf run"
        )
    return settings


def _finish_command() -> None:
    try:
        _HOOKS.close()
    except DraError as error:
        _fail_command(error)


def _fail_command(error: DraError) -> NoReturn:
    """Make ``kopf run`` end with a message and no traceback."""
    click.echo(f"Error: {config.PROGRAM}: {error}", err=True)
    raise click.exceptions.Exit(2 if isinstance(error, InvalidValue) else 1)


def _unload_after_command() -> None:
    """Unregister the operator when the ``kopf run -m`` that has loaded it ends.

    KopfRunner runs many commands in one process, and ``-m`` must apply to only one.
    """
    command = own_handlers.kopf_command()
    if command and __name__ in command.params["modules"]:
        registry = kopf.get_default_registry()
        command.call_on_close(partial(own_handlers.remove_operator_from, registry))
        command.call_on_close(partial(sys.modules.pop, __name__, None))


_HOOKS.register()
_unload_after_command()
