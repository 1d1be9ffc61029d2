"""Drains the devices of each DeviceMaintenance."""

from __future__ import annotations

from typing import Final

from dra_operator.eviction.pod_client import PodClient
from dra_operator.maintenance.client import MaintenanceClient
from dra_operator.maintenance.controller import NAME, MaintenanceController
from dra_operator.maintenance.drain import Dependencies
from dra_operator.manager import Manager, When
from dra_operator.process.installation import DeletionRights

#: A drain that waits for a slow request holds up no other one.
_THREADS: Final = 4


def setup(manager: Manager) -> None:
    api, watches = manager.api, manager.watches
    controller = MaintenanceController(
        Dependencies(
            client=MaintenanceClient(api, manager.path),
            pods=PodClient(api),
            store=manager.store,
            unwatched=lambda: watches.status.unwatched,
            events=manager.events("Evict"),
            metrics=manager.metrics,
            clock=manager.clock,
            may_write=lambda: watches.is_current() and manager.may_write(),
            missing_rights=DeletionRights(api, ()).check,
        ),
        manager.queue,
    )
    watches.on_start.append(controller.queue_all)
    for _ in range(_THREADS):
        manager.add(NAME, controller.run_due, When.SYNCED)
