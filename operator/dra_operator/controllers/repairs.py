"""Repairs failed devices as DeviceRepairPolicies say. The logic is in ``repair/``."""

from __future__ import annotations

from typing import Final

from dra_operator.maintenance.drain import describe_unwatched
from dra_operator.manager import Manager, When
from dra_operator.process.resources import MAINTENANCES
from dra_operator.repair import prometheus
from dra_operator.repair.client import RepairClient
from dra_operator.repair.controller import NAME, RepairController
from dra_operator.repair.dependencies import Dependencies, RepairSettings

#: A policy that is slow to read or to evaluate holds up no other one.
_THREADS: Final = 3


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
    max_rebooting_nodes = settings.max_rebooting_nodes if settings.request_reboots else None
    controller = RepairController(
        Dependencies(
            client=RepairClient(manager.api, manager.path, namespace),
            store=manager.store,
            confirmations=manager.confirmations,
            obstacle=obstacle,
            events=manager.events("Repair"),
            metrics=manager.metrics,
            clock=manager.clock,
            may_write=lambda: watches.is_current() and manager.may_write(),
            prometheus=source.answer if source else None,
            settings=RepairSettings(
                namespace=namespace,
                daemon_sets=settings.driver_daemonsets,
                client_daemon_sets=settings.client_daemonsets,
                pause_priority_class=settings.pause_priority_class,
                operator_pod=(manager.lease_namespace, settings.identity),
                max_rebooting_nodes=max_rebooting_nodes,
                history_days=settings.repair_history_days,
                history_limit=settings.repair_history_limit,
            ),
        ),
        manager.queue,
    )
    watches.on_start.append(controller.queue_all)
    for _ in range(_THREADS):
        manager.add(NAME, controller.run_due, When.SYNCED)
    if source:
        _poll(manager, source, controller)


def _prometheus(manager: Manager) -> prometheus.Prometheus | None:
    settings = manager.settings
    if not settings.prometheus_url:
        return None
    files = settings.prometheus_token_file, settings.prometheus_ca_file
    return prometheus.Prometheus(settings.prometheus_url, *files, manager.clock)


def _poll(manager: Manager, source: prometheus.Prometheus, controller: RepairController) -> None:
    def poll() -> float:
        before = source.answer(())
        if not source.poll():
            manager.metrics.controller_errors_total.labels(controller=prometheus.NAME).inc()
        after = source.answer(())
        if after.alerts != before.alerts or after.problems != before.problems:
            controller.queue_all()
        return manager.settings.prometheus_interval

    manager.add(prometheus.NAME, poll)
