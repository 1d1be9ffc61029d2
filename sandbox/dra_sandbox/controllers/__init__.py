"""The controllers of the sandbox: the parts of kube-controller-manager that DRA workloads need."""

from __future__ import annotations

import asyncio

from dra_sandbox.client import AsyncApiClient, Informers
from dra_sandbox.controllers.claim_templates import ClaimTemplates
from dra_sandbox.controllers.deployments import Deployments
from dra_sandbox.controllers.disruption import Disruption
from dra_sandbox.controllers.garbage import GarbageCollector
from dra_sandbox.controllers.namespaces import Namespaces
from dra_sandbox.controllers.nodes import Nodes
from dra_sandbox.controllers.replicasets import ReplicaSets
from dra_sandbox.controllers.reservations import Reservations
from dra_sandbox.controllers.unsupported import Unsupported

__all__ = ["run"]


async def run(api: AsyncApiClient) -> None:
    informers = Informers(api)
    controllers = [
        make(api, informers)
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
    async with asyncio.TaskGroup() as group:
        group.create_task(informers.run())
        group.create_task(GarbageCollector(api).run())
        await informers.synced()
        for controller in controllers:
            group.create_task(controller.run())
