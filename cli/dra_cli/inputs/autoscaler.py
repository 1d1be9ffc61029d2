"""Detects Cluster Autoscaler by its status ConfigMap, which is visible even if its pod is not."""

from __future__ import annotations

import copy
import time
from typing import TYPE_CHECKING, Final

from dra_core.errors import DraError

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

_PATH: Final = "/api/v1/namespaces/kube-system/configmaps/cluster-autoscaler-status"
_TIMEOUT_SECONDS: Final = 2.0


def has_status_config_map(client: ApiClient) -> bool:
    """Returns whether the autoscaler's status ConfigMap exists and can be read.

    The result only decides about a warning, so the request is brief and is not retried.
    """
    # Imported here because urllib3 is slow to import, and commands that read files do without it.
    from dra_service.kube import deadlines  # noqa: PLC0415

    single_try_client = copy.copy(client)
    single_try_client.retries = 0
    single_try_client.timeout = min(client.timeout, _TIMEOUT_SECONDS)
    try:
        with deadlines.until(time.monotonic() + single_try_client.timeout):
            single_try_client.request("GET", _PATH)
    except DraError:
        return False
    return True
