"""Finds a user's kopf handlers, and warns of those that will not work as they would with kopf."""

from __future__ import annotations

import logging
import sys
from pathlib import Path
from typing import Any, Final

import click
import kopf
import structlog

from dra_core.wire.versions import GROUP
from dra_operator.process.resources import RULES

_log = structlog.get_logger(__name__)

EMBEDDED: Final = "dra_operator.embedded"
HOW: Final = (
    f"to run the operator beside your own handlers, use: kopf run -A -m {EMBEDDED} my_handlers.py"
)
_PACKAGE: Final = Path(__file__).resolve().parent


def handlers_in(registry: kopf.OperatorRegistry) -> list[Any]:
    """Returns the user's handlers in a registry, without those of kopf and the operator.

    kopf has no public list. Each kind of handler is in its own attribute of the registry.
    """
    kinds = (item for item in vars(registry).values() if hasattr(item, "get_all_handlers"))
    handlers = (handler for kind in kinds for handler in kind.get_all_handlers())
    return [handler for handler in handlers if _package_of(handler) not in ("kopf", _PACKAGE.name)]


def remove_operator_from(registry: kopf.OperatorRegistry) -> None:
    activities = registry._activities._handlers  # noqa: SLF001 - kopf can only add handlers
    activities[:] = [handler for handler in activities if _package_of(handler) != _PACKAGE.name]


def _package_of(handler: Any) -> str:
    return str(getattr(handler.fn, "__module__", "")).partition(".")[0]


def warn_of_default_registry() -> None:
    if names := [handler.id for handler in handlers_in(kopf.get_default_registry())]:
        _log.warning("the operator does not run these kopf handlers", handlers=names, advice=HOW)


def warn_of_operators_registry(registry: kopf.OperatorRegistry) -> None:
    if names := [handler.id for handler in handlers_in(registry)]:
        _log.warning(
            "kopf handlers in the operator's registry see only some objects and store no state",
            handlers=names,
            advice=f"remove registry=REGISTRY; {HOW}",
        )


def warn_of_finalizers_on_rules() -> None:
    for handler in handlers_in(kopf.get_default_registry()):
        if getattr(handler, "requires_finalizer", False) and _selects_rules(handler.selector):
            _log.warning(
                "handler needs a finalizer on DeviceTaintRules",
                handler=handler.id,
                effect="a deleted rule would go on evicting, so the operator's admission policy "
                "refuses the finalizer; kopf then calls no on.create, on.update or on.delete for "
                "the rule",
                advice="use kopf.on.event, which gets the type DELETED",
            )


def _selects_rules(selector: Any) -> bool:
    rules = kopf.Resource(
        group=GROUP,
        version=selector.version or "v1",
        plural=RULES,
        kind="DeviceTaintRule",
        singular="devicetaintrule",
        namespaced=False,
    )
    return bool(selector.check(rules))


def kopf_command() -> click.Context | None:
    """Returns the context of ``kopf run``, if that is what runs this thread."""
    context = click.get_current_context(silent=True)
    if context is None or context.command.name != "run":
        return None
    is_kopf = getattr(context.command.callback, "__module__", "").startswith("kopf.")
    return context if is_kopf else None


def warn_of_other_modules() -> None:
    """Warn if ``kopf run`` names another of our modules. Only kopf's log is configured then."""
    command = kopf_command()
    if command is None or EMBEDDED in (*command.params["modules"], *sys.modules):
        return
    names = [name for name in command.params["modules"] if name.split(".")[0] == _PACKAGE.name]
    names += [path for path in command.params["paths"] if _PACKAGE in Path(path).resolve().parents]
    if names:
        logging.getLogger(__name__).warning("%s does not start the operator; %s", names[0], HOW)
