"""The kopf handlers for DeviceMaintenances.

The handlers run on every replica and pass changes to the controller. Only the leader's controller
writes to the API server. kopf's timers, daemons and ``on.delete`` are not used: they need a
finalizer, which would block deletions once the operator is uninstalled (ADR 20).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import kopf

from dra_core.claims.maintenance import GROUP, PLURAL, VERSION
from dra_operator.cache.discovery import ServedResources
from dra_operator.maintenance.controller import MaintenanceController
from dra_operator.process.resources import SLICES


def register(
    controller: MaintenanceController, registry: kopf.OperatorRegistry, served: ServedResources
) -> None:
    if PLURAL not in served.watched:
        return

    @kopf.on.create(GROUP, VERSION, PLURAL, registry=registry)
    @kopf.on.update(GROUP, VERSION, PLURAL, registry=registry)
    @kopf.on.resume(GROUP, VERSION, PLURAL, registry=registry)
    async def start(*, body: kopf.Body, **_: Any) -> None:
        controller.start(body.metadata["name"], body.metadata["uid"])

    @kopf.on.event(GROUP, VERSION, PLURAL, registry=registry)
    async def stop_if_deleted(event: Mapping[str, Any], **_: Any) -> None:
        if event["type"] == "DELETED":
            controller.stop(event["object"]["metadata"]["uid"])

    if slices := served.watched.get(SLICES):

        @kopf.on.event(slices.group, slices.version, SLICES, registry=registry)
        async def select_devices(event: Mapping[str, Any], **_: Any) -> None:
            controller.slice_changed(event["type"], event["object"])
