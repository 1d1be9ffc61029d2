"""Repairs failed devices as DeviceRepairPolicies say. The logic is in ``repair/``."""

from __future__ import annotations

from dra_operator.maintenance.drain import describe_unwatched
from dra_operator.manager import Manager, When
from dra_operator.process.resources import MAINTENANCES, SLICES
from dra_operator.repair import prometheus
from dra_operator.repair.client import RepairClient
from dra_operator.repair.controller import NAME, RepairController
from dra_operator.repair.dependencies import Dependencies


def setup(manager: Manager) -> None:
    settings = manager.settings
    namespace = settings.repair_namespace
    watches = manager.watches
    if not namespace:
        return

    def obstacle() -> str:
        if manager.path(MAINTENANCES) is None and not watches.status.unwatched:
            return "the DeviceMaintenance CRD is not installed; install the operator's manifests"
        return describe_unwatched(watches.status.unwatched)

    source = _prometheus(manager)
    controller = RepairController(
        Dependencies(
            client=RepairClient(manager.api, manager.path, namespace),
            cache=manager.store.locked,
            obstacle=obstacle,
            events=manager.events("Repair"),
            metrics=manager.metrics,
            clock=manager.clock,
            may_write=lambda: watches.is_current() and manager.may_write(),
            prometheus=source.answer if source else None,
            daemon_sets=settings.driver_daemonsets,
            client_daemon_sets=settings.client_daemonsets,
            pause_priority_class=settings.pause_priority_class,
            max_rebooting_nodes=settings.max_rebooting_nodes if settings.request_reboots else None,
            history_days=settings.repair_history_days,
            history_limit=settings.repair_history_limit,
        )
    )
    manager.memo["repairs"] = controller
    manager.store.subscribe(NAME, controller.slice_changed, SLICES)
    manager.add(NAME, controller.run_due, When.SYNCED)


def _prometheus(manager: Manager) -> prometheus.Prometheus | None:
    s = manager.settings
    if not s.prometheus_url:
        return None
    files = s.prometheus_token_file, s.prometheus_ca_file
    source = prometheus.Prometheus(s.prometheus_url, *files, manager.clock)

    def poll() -> float:
        if not source.poll():
            manager.metrics.controller_errors_total.labels(controller=prometheus.NAME).inc()
        return s.prometheus_interval

    manager.add(prometheus.NAME, poll)
    return source
