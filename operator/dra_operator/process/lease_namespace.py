"""Chooses the namespace of the operator's Lease."""

from __future__ import annotations

from typing import Final

import structlog

from dra_core.errors import ApiError, ApiNotFound
from dra_service.kube.client import ApiClient

_log = structlog.get_logger(__name__)

_USUAL_NAMESPACE: Final = "dragoman-system"


def choose(api: ApiClient, configured: str) -> str:
    """Returns the configured namespace, or ``default`` in a sandbox that lacks the usual one.

    A sandbox does not create that namespace, because scripts create it themselves. A real cluster
    gets no such fallback, since it could make a second operator lead.
    """
    if configured != _USUAL_NAMESPACE or not _is_sandbox(api):
        return configured
    try:
        api.request("GET", f"/api/v1/namespaces/{configured}")
    except ApiNotFound:
        _log.info("sandbox lacks the namespace of the Lease, using default", missing=configured)
        return "default"
    except ApiError:
        pass  # the election reports the error, and retries
    return configured


def _is_sandbox(api: ApiClient) -> bool:
    """Returns whether the kubeconfig is a sandbox's. No real API server serves plain HTTP."""
    return api.credentials.target.context == "sandbox" and api.url.startswith("http://127.0.0.1:")
