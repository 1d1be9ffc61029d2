"""Loads credentials for the Kubernetes API with the ``kubernetes`` package.

This module adds what the package lacks: it reads renewed token files, and explains errors.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import Final

import kubernetes.client
import kubernetes.config
import yaml

from dra_core.errors import InvalidValue

_POD_NAMESPACE: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount/namespace")


def configuration(
    kubeconfig: Path | None, context: str | None = None
) -> kubernetes.client.Configuration:
    """Load credentials from the first source that is available, or raise InvalidValue.

    The sources are ``kubeconfig``, ``$KUBECONFIG``, the pod's service account, and
    ``~/.kube/config``. If ``context`` is None, the kubeconfig's current context is used.
    """
    made = kubernetes.client.Configuration()
    _check_readable(kubeconfig)
    try:
        if context is None and _is_in_pod(kubeconfig):
            kubernetes.config.load_incluster_config(made)  # type: ignore[no-untyped-call]
        else:
            kubernetes.config.load_kube_config(  # type: ignore[no-untyped-call]
                config_file=None if kubeconfig is None else str(kubeconfig),
                context=context,
                client_configuration=made,
                persist_config=False,
            )
            _follow_token_file(made, kubeconfig, context)
    except Exception as error:  # the package raises OSError, YAML, SSL and errors of its own
        raise unusable(kubeconfig, error) from error
    return made


def _is_in_pod(kubeconfig: Path | None) -> bool:
    """Whether the program runs in a pod and no kubeconfig was specified."""
    in_pod = "KUBERNETES_SERVICE_HOST" in os.environ
    return kubeconfig is None and "KUBECONFIG" not in os.environ and in_pod


def namespace(kubeconfig: Path | None, context: str | None = None) -> str:
    """Returns the default namespace for requests. Call :func:`configuration` first."""
    if context is None and _is_in_pod(kubeconfig):
        return _POD_NAMESPACE.read_text().strip() if _POD_NAMESPACE.exists() else "default"
    return _context(kubeconfig, context).get("namespace") or "default"


def _context(kubeconfig: Path | None, name: str | None) -> dict[str, str]:
    file = None if kubeconfig is None else str(kubeconfig)
    known, active = kubernetes.config.list_kube_config_contexts(config_file=file)  # type: ignore[no-untyped-call]
    found: dict[str, str] = next(
        (item["context"] for item in known if item["name"] == name), active["context"]
    )
    return found


def unusable(kubeconfig: Path | None, error: Exception) -> InvalidValue:
    where = kubeconfig or os.environ.get("KUBECONFIG") or "the default location"
    lines = str(error).strip().splitlines() or [type(error).__name__]
    return _refusal(where, lines[0])


def _refusal(where: object, why: str | None) -> InvalidValue:
    return InvalidValue(
        f"cannot load credentials from {where}: {why}; set --kubeconfig to a valid kubeconfig file"
    )


def _follow_token_file(
    made: kubernetes.client.Configuration, kubeconfig: Path | None, context: str | None
) -> None:
    """Reread the kubeconfig's ``tokenFile`` for each request, because tokens are renewed."""
    path = _token_file(_paths(kubeconfig), _context(kubeconfig, context).get("user"))
    if path is None:
        return

    def refresh(current: kubernetes.client.Configuration) -> None:
        token = path.read_text().strip()
        if not token:
            raise ValueError(f"the token file {path} is empty")
        current.api_key["BearerToken"] = f"Bearer {token}"

    # The package declares no type for this hook.
    made.refresh_api_key_hook = refresh  # type: ignore[assignment]


def _token_file(paths: list[Path], user: str | None) -> Path | None:
    for path in paths:
        if not path.exists():
            continue
        for entry in (yaml.safe_load(path.read_bytes()) or {}).get("users") or []:
            if entry.get("name") == user:
                given = (entry.get("user") or {}).get("tokenFile")
                return path.parent / given if given else None
    return None


def _paths(kubeconfig: Path | None) -> list[Path]:
    if kubeconfig is not None:
        return [kubeconfig]
    listed = os.environ.get("KUBECONFIG", "").split(os.pathsep)
    return [Path(p) for p in listed if p] or [Path.home() / ".kube" / "config"]


def _check_readable(kubeconfig: Path | None) -> None:
    """Raises InvalidValue with the reason if a kubeconfig file cannot be read."""
    asked = kubeconfig is not None or "KUBECONFIG" in os.environ
    for path in _paths(kubeconfig) if asked else []:
        try:
            content = path.read_bytes()
        except OSError as error:
            raise _refusal(path, error.strerror) from error
        with contextlib.suppress(yaml.YAMLError, RecursionError, UnicodeError):
            if not isinstance(yaml.safe_load(content) or {}, dict):
                raise _refusal(path, "it is not a YAML mapping")
