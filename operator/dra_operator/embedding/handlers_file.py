"""``dra-operator --handlers FILE``: does for one file what ``kopf run`` does."""

from __future__ import annotations

import contextlib
import importlib.machinery
import importlib.util
import sys
from pathlib import Path
from typing import Any, Final, cast

import kopf
import structlog

from dra_core.errors import DraError, InvalidValue
from dra_operator import own_handlers
from dra_operator.embedding import hooks
from dra_operator.manager import Manager
from dra_service.process import program

_log = structlog.get_logger(__name__)

_MODULE: Final = "__handlers__"


def load(path: Path) -> None:
    """Run the file, which registers its handlers. Raises InvalidValue."""
    if not path.is_file():
        raise InvalidValue(f"--handlers {path} is not a file; name a Python file of kopf handlers")
    sys.path.insert(0, str(path.absolute().parent))
    loader = importlib.machinery.SourceFileLoader(_MODULE, str(path))
    spec = importlib.util.spec_from_loader(_MODULE, loader)
    module = importlib.util.module_from_spec(cast("importlib.machinery.ModuleSpec", spec))
    sys.modules[_MODULE] = module
    try:
        loader.exec_module(module)
    except Exception as error:
        _log.exception("failed to load handlers", file=str(path))
        raise InvalidValue(
            f"--handlers {path} cannot be loaded: {type(error).__name__}: {error}; correct the file"
        ) from error
    if not own_handlers.handlers_in(kopf.get_default_registry()):
        _log.warning("the file has no kopf handlers", file=str(path))


def run(manager: Manager, control: program.Control) -> None:
    """Run kopf until a signal arrives, in the operator's namespaces. Raises DraError."""
    # The file may have imported dra_operator.embedded, which would start a second operator.
    own_handlers.remove_operator_from(kopf.get_default_registry())
    operator = hooks.Hooks()
    operator.register()

    @kopf.on.startup(id=hooks.ID, errors=kopf.ErrorsMode.PERMANENT)
    async def prepare(settings: kopf.OperatorSettings, **_: Any) -> None:
        operator.prepare(settings, manager, control)

    namespaces = manager.settings.namespaces
    with contextlib.closing(operator):
        try:
            kopf.run(
                namespaces=namespaces,
                clusterwide=not namespaces,
                standalone=True,  # the Lease does what kopf's peering would
                identity=cast("Any", manager.settings.identity),
            )
        except Exception as error:
            raise DraError(f"kopf has stopped: {error.__cause__ or error}") from error
