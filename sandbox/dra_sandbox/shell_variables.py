"""Keeps the variables of the user's shell from leading a sandbox's programs to another cluster.

``DRA_DRIVER_KUBECONFIG`` takes precedence over ``KUBECONFIG``, and so does the key ``kubeconfig``
in the settings file that ``DRA_DRIVER_CONFIG`` names. The operator has the same two variables.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from dra_core.errors import InvalidValue
from dra_service.process import settings_file

#: Each program's variable for a kubeconfig, with its variable for a settings file.
_VARIABLES: Final = {
    "DRA_DRIVER_KUBECONFIG": "DRA_DRIVER_CONFIG",
    "DRA_OPERATOR_KUBECONFIG": "DRA_OPERATOR_CONFIG",
}


def for_kubeconfig() -> list[str]:
    """Returns the variables to set in this shell, so that all programs use one kubeconfig."""
    names = ["KUBECONFIG"]
    for name, settings_variable in _VARIABLES.items():
        if name in os.environ or _selects_cluster(settings_variable):
            names.append(name)
    return names


def of_program(
    kubeconfig: Path, command: Sequence[str], given: Mapping[str, str]
) -> dict[str, str]:
    """Returns the environment for a program of the sandbox that has this kubeconfig.

    The caller's own choice, in ``command`` or in the variables ``given``, takes precedence.
    """
    environment = dict(os.environ)
    has_settings_flag = any(str(word).partition("=")[0] == "--config" for word in command)
    for name, settings_variable in _VARIABLES.items():
        environment.pop(name, None)
        has_own_settings = has_settings_flag or settings_variable in given
        if not has_own_settings and _selects_cluster(settings_variable):
            environment[name] = str(kubeconfig)
    return {**environment, **given}


def _selects_cluster(settings_variable: str) -> bool:
    """Returns whether the variable names a settings file that has a kubeconfig."""
    path = os.environ.get(settings_variable, "")
    if not os.path.isfile(path):  # noqa: PTH113 - Path.is_file raises for a forbidden path
        return False
    try:
        return "kubeconfig" in settings_file.read(Path(path))
    except InvalidValue:  # the program reports it, and does not start
        return False
