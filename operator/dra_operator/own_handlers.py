"""Ends each way of adding kopf handlers that would fail in silence, and names the right one."""

from __future__ import annotations

import asyncio
import sys
import threading
from pathlib import Path
from typing import Any, Final

import click
import kopf

from dra_core.errors import InvalidValue

EMBEDDED: Final = "dra_operator.embedded"
HOW: Final = (
    f"to run the operator beside your own handlers, use: kopf run -A -m {EMBEDDED} my_handlers.py"
)
_PACKAGE: Final = Path(__file__).resolve().parent
#: Seconds that a startup handler gets to start the operator by itself.
_START: Final = 5.0


def handlers_in(registry: kopf.OperatorRegistry) -> list[Any]:
    """Leaves out kopf's own. kopf has no public way to list them: each kind has an attribute."""
    kinds = (item for item in vars(registry).values() if hasattr(item, "get_all_handlers"))
    found = (handler for kind in kinds for handler in kind.get_all_handlers())
    return [handler for handler in found if not _module_of(handler).startswith("kopf.")]


def _module_of(handler: Any) -> str:
    return str(getattr(handler.fn, "__module__", ""))


def refuse_in_default_registry() -> None:
    """Raises InvalidValue."""
    for handler in handlers_in(kopf.get_default_registry()):
        if _module_of(handler) != __name__:
            raise InvalidValue(f"the kopf handler {handler.id!r} would never be called; {HOW}")


def refuse_in(registry: kopf.OperatorRegistry, module: str) -> None:
    """Raises InvalidValue if a handler is not of this module."""
    for handler in handlers_in(registry):
        if _module_of(handler) != module:
            raise InvalidValue(
                f"the kopf handler {handler.id!r} is in the operator's own registry, which sees "
                f"only some objects and stores no state; remove registry=REGISTRY; {HOW}"
            )


def kopf_command() -> click.Context | None:
    """Returns the context of ``kopf run``, if that is what runs this thread."""
    context = click.get_current_context(silent=True)
    if context is None or context.command.name != "run":
        return None
    is_kopf = getattr(context.command.callback, "__module__", "").startswith("kopf.")
    return context if is_kopf else None


def refuse_other_modules() -> None:
    """Raises a UsageError if ``kopf run`` names one. kopf would log in, and then do nothing."""
    command = kopf_command()
    if command is None or EMBEDDED in (*command.params["modules"], *sys.modules):
        return
    names = [name for name in command.params["modules"] if name.split(".")[0] == _PACKAGE.name]
    names += [path for path in command.params["paths"] if _PACKAGE in Path(path).resolve().parents]
    if names:
        raise click.UsageError(f"{names[0]} does not start the operator; {HOW}")


def warn_unless_started() -> None:
    """A file of ``kopf run`` that imports the operator may also start it, with ``app.run``."""
    if kopf_command() and EMBEDDED not in sys.modules:
        kopf.on.startup(id="dra-operator-check")(_warn_later)


async def _warn_later(logger: kopf.Logger, **_: Any) -> None:
    def warn() -> None:
        if not any(thread.name == "watches" for thread in threading.enumerate()):
            logger.error("dra_operator is imported, but the operator does not run; %s", HOW)

    if EMBEDDED not in sys.modules:
        asyncio.get_running_loop().call_later(_START, warn)
