"""The controllers of the sandbox: the parts of kube-controller-manager that DRA workloads need."""

from __future__ import annotations

import asyncio

from dra_core.schema.servers import DEFAULT_MINOR
from dra_sandbox import discovery
from dra_sandbox.client import AsyncApiClient, Informers
from dra_sandbox.controllers.claim_templates import ClaimTemplates
from dra_sandbox.controllers.deployments import Deployments
from dra_sandbox.controllers.device_taints import DeviceTaints
from dra_sandbox.controllers.disruption import Disruption
from dra_sandbox.controllers.garbage import GarbageCollector
from dra_sandbox.controllers.namespaces import Namespaces
from dra_sandbox.controllers.nodes import Nodes
from dra_sandbox.controllers.replicasets import ReplicaSets
from dra_sandbox.controllers.reservations import Reservations
from dra_sandbox.controllers.unsupported import Unsupported

__all__ = ["run"]


async def run(api: AsyncApiClient, *, evict: bool = False, minor: int = DEFAULT_MINOR) -> None:
    """Run until cancelled. With ``evict``, also delete the pods of tainted devices."""
    informers = Informers(api)
    controllers = [
        make(api, informers).run
        for make in (
            ClaimTemplates,
            Reservations,
            ReplicaSets,
            Deployments,
            Disruption,
            Nodes,
            Namespaces,
            Unsupported,
        )
    ]
    if evict:
        found = await discovery.wait_for_resources(api)
        served = (item.path for item in found if item.name == "devicetaintrules")
        rules = next(served, "/apis/resource.k8s.io/v1/devicetaintrules")
        controllers.append(DeviceTaints(api, informers, rules, minor).run)
    async with asyncio.TaskGroup() as group:
        group.create_task(informers.run())
        group.create_task(GarbageCollector(api).run())
        await informers.synced()
        for controller in controllers:
            group.create_task(controller())
