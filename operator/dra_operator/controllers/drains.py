"""Drains the devices of each DeviceMaintenance."""

from __future__ import annotations

from dra_operator.eviction.pod_client import PodClient
from dra_operator.maintenance.client import MaintenanceClient
from dra_operator.maintenance.controller import NAME, MaintenanceController
from dra_operator.maintenance.drain import Dependencies
from dra_operator.manager import Manager, When
from dra_operator.process.installation import DeletionRights
from dra_operator.process.resources import SLICES


def setup(manager: Manager) -> None:
    api, watches = manager.api, manager.watches
    controller = MaintenanceController(
        Dependencies(
            client=MaintenanceClient(api, manager.path),
            pods=PodClient(api),
            cache=manager.store.locked,
            unwatched=lambda: watches.status.unwatched,
            events=manager.events("Evict"),
            metrics=manager.metrics,
            clock=manager.clock,
            may_write=lambda: watches.is_current() and manager.may_write(),
            missing_rights=DeletionRights(api, ()).check,
        ),
        manager.waker(NAME),
    )
    manager.memo["maintenances"] = controller
    manager.store.subscribe(NAME, controller.slice_changed, SLICES)
    manager.add(NAME, controller.run_due, When.SYNCED)
