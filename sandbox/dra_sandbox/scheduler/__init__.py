"""The scheduler of the sandbox."""

from __future__ import annotations

from dra_core.schema.servers import Server
from dra_sandbox import discovery
from dra_sandbox.client import AsyncApiClient
from dra_sandbox.scheduler.scheduler import Scheduler

__all__ = ["run"]


async def run(
    api: AsyncApiClient, server: Server | None = None, *, binding_timeout: float = 600.0
) -> None:
    """Schedule pods until cancelled.

    ``server`` has the version and the feature gates; without it, all fields of objects count. If
    the binding conditions of a pod's devices are not met within ``binding_timeout`` seconds, the
    pod is scheduled again.
    """
    # The API version of DeviceTaintRules differs between clusters.
    found = await discovery.wait_for_resources(api)
    served = (item.path for item in found if item.name == "devicetaintrules")
    rules = next(served, "/apis/resource.k8s.io/v1/devicetaintrules")
    await Scheduler(api, rules, binding_timeout, server).run()
