"""Loads credentials for the Kubernetes API with the ``kubernetes`` package.

This module adds what the package lacks: it reads renewed token files, and explains errors.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

import kubernetes.client
import kubernetes.config

from dra_core.errors import InvalidValue
from dra_service.kube.kubeconfig import load, refusal

_POD_NAMESPACE: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount/namespace")


def configuration(
    kubeconfig: Path | None, context: str | None = None
) -> kubernetes.client.Configuration:
    """Load credentials from the first source that is available, or raise InvalidValue.

    The sources are ``kubeconfig``, ``$KUBECONFIG``, the pod's service account, and
    ``~/.kube/config``. If ``context`` is None, the kubeconfig's current context is used.
    """
    made = kubernetes.client.Configuration()
    merged = None if context is None and _is_in_pod(kubeconfig) else load(kubeconfig)
    try:
        if merged is None:
            kubernetes.config.load_incluster_config(made)  # type: ignore[no-untyped-call]
        else:
            user = merged.entries["user"].get(merged.context(context).get("user", ""), {})
            kubernetes.config.load_kube_config_from_dict(  # type: ignore[no-untyped-call]
                merged.as_file(), context, client_configuration=made, persist_config=False
            )
            if user.get("tokenFile"):
                _follow_token_file(made, Path(user["tokenFile"]))
    except Exception as error:  # the package raises OSError, YAML, SSL and errors of its own
        raise unusable(kubeconfig, error) from error
    return made


def _is_in_pod(kubeconfig: Path | None) -> bool:
    """Whether the program runs in a pod and no kubeconfig was specified."""
    in_pod = "KUBERNETES_SERVICE_HOST" in os.environ
    return kubeconfig is None and not os.environ.get("KUBECONFIG") and in_pod


def namespace(kubeconfig: Path | None, context: str | None = None) -> str:
    """Returns the default namespace for requests. Call :func:`configuration` first."""
    if context is None and _is_in_pod(kubeconfig):
        return _POD_NAMESPACE.read_text().strip() if _POD_NAMESPACE.exists() else "default"
    return load(kubeconfig).context(context).get("namespace") or "default"


def context_name(kubeconfig: Path | None, context: str | None = None) -> str:
    """Returns the name of the context in use. Call :func:`configuration` first."""
    if context is None and _is_in_pod(kubeconfig):
        return "in-cluster"
    return context or load(kubeconfig).current_context


def unusable(kubeconfig: Path | None, error: Exception) -> InvalidValue:
    where = kubeconfig or os.environ.get("KUBECONFIG") or "the default location"
    lines = str(error).strip().splitlines() or [type(error).__name__]
    return refusal(where, lines[0])


def _follow_token_file(made: kubernetes.client.Configuration, path: Path) -> None:
    """Reread the kubeconfig's ``tokenFile`` for each request, because tokens are renewed."""

    def refresh(current: kubernetes.client.Configuration) -> None:
        token = path.read_text().strip()
        if not token:
            raise ValueError(f"the token file {path} is empty")
        current.api_key["BearerToken"] = f"Bearer {token}"

    # The package declares no type for this hook.
    made.refresh_api_key_hook = refresh  # type: ignore[assignment]
