"""The scheduler of the sandbox."""

from __future__ import annotations

import asyncio

import structlog

from dra_core.errors import ApiError
from dra_sandbox import discovery
from dra_sandbox.client import AsyncApiClient
from dra_sandbox.scheduler.scheduler import Scheduler

__all__ = ["run"]

_log = structlog.get_logger(__name__)


async def run(api: AsyncApiClient, *, binding_timeout: float = 600.0) -> None:
    """Schedule pods until cancelled.

    If the devices of a pod are not attached within ``binding_timeout`` seconds, the pod is
    scheduled again.
    """
    await Scheduler(api, await _taint_rules(api), binding_timeout).run()


async def _taint_rules(api: AsyncApiClient) -> str:
    """Returns the URL path of DeviceTaintRules. Their API version differs between clusters."""
    while True:
        try:
            found = await discovery.resources(api)
        except ApiError as error:
            _log.debug("failed to discover resources, will retry", error=str(error))
            await asyncio.sleep(0.5)
        else:
            served = (item.path for item in found if item.name == "devicetaintrules")
            return next(served, "/apis/resource.k8s.io/v1/devicetaintrules")
