"""Which credential plugins the user's preferences for kubectl allow."""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path
from typing import Final

import yaml

from dra_core import input_limits
from dra_service import limited_files
from dra_service.kube.kubeconfig import Entry, LimitedLoader, home_file

_VERSIONS: Final = ("kubectl.config.k8s.io/v1beta1", "kubectl.config.k8s.io/v1alpha1")
_POLICY, _ALLOWLIST = "credentialPluginPolicy", "credentialPluginAllowlist"


def check_plugin(command: str, given: Path | None) -> None:
    """Raises ValueError unless the command may run. ``given`` is the value of ``--kuberc``."""
    named = given or os.environ.get("KUBERC")
    if named == "off" or os.environ.get("KUBECTL_KUBERC", "").lower() == "false":
        return
    file = Path(named) if named else home_file("kuberc")
    try:
        preferences = _preferences(file)
    except (OSError, ValueError, RecursionError, yaml.YAMLError) as error:
        why = error.strerror if isinstance(error, OSError) else "it has no valid Preference"
        if named:
            raise ValueError(f"cannot read the kuberc {file}: {why}") from error
        if os.path.exists(file):  # noqa: PTH110 - Path.exists() can raise
            sys.stderr.write(f"the kuberc {file} is ignored: {why}\n")
        return
    if problem := _problem(command, preferences):
        raise ValueError(f"the kuberc {file} forbids the credential plugin {command}: {problem}")


def _preferences(file: Path) -> Entry:
    text = limited_files.read_text(file, input_limits.MAX_OTHER_SIZE)
    documents = [item for item in yaml.load_all(text, LimitedLoader) if item is not None]
    for item in (item for item in documents if isinstance(item, dict)):
        if item.get("kind") == "Preference" and item.get("apiVersion") in _VERSIONS:
            return item if item["apiVersion"] == _VERSIONS[0] else {}
    if documents:
        raise ValueError(file)
    return {}


def _problem(command: str, preferences: Entry) -> str:
    policy, entries = preferences.get(_POLICY) or "AllowAll", preferences.get(_ALLOWLIST)
    if policy == "AllowAll":
        return "" if entries is None else f"{_ALLOWLIST} needs {_POLICY}: Allowlist"
    if policy != "Allowlist":
        return f"{_POLICY} is {policy}, not AllowAll or Allowlist"
    allowed = [str(item.get("command") or item.get("name") or "") for item in entries or ()]
    if not all(name and name == os.path.normpath(name) for name in allowed):
        return f"each item of {_ALLOWLIST} needs a command, without . or .. in its path"
    names = {os.path.normpath(name) for name in (command, shutil.which(command)) if name}
    is_listed = names & {*allowed, *map(shutil.which, allowed)}
    return "" if is_listed else f"it is not in {_ALLOWLIST}"
