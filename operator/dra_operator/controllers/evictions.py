"""Evicts the pods of tainted devices, and reports it in the conditions of DeviceTaintRules."""

from __future__ import annotations

from functools import partial
from typing import Final

from dra_core.model.taints import DeviceTaintRule, Effect
from dra_core.pools import taints
from dra_operator.cache.confirmations import AllClaimsCached
from dra_operator.eviction.controller import ATTEMPTS, NAME, EvictionController, Limits
from dra_operator.eviction.mode import InTreeEvictorProbe, ModeSelector, find_obstacle
from dra_operator.eviction.pod_client import PodClient
from dra_operator.eviction.rule_client import ProbeRuleClient, RuleStatusClient
from dra_operator.eviction.rule_status import RuleStatusWriter
from dra_operator.eviction.taint_client import TaintClient
from dra_operator.manager import Manager, When
from dra_operator.process.installation import DeletionRights
from dra_operator.process.interfaces import Dependencies, Mode
from dra_operator.process.resources import RULES

_EVENT_THREADS: Final = 4


def setup(manager: Manager) -> None:
    settings = manager.settings
    api = manager.api
    status = manager.watches.status
    mode_selector = _setup_mode(manager)
    events = manager.events("Evict")
    dependencies = Dependencies(
        pods=PodClient(api),
        taints=TaintClient(api, manager.path),
        events=events,
        metrics=manager.metrics,
        clock=manager.clock,
        submit=manager.workers(NAME, "event", _EVENT_THREADS),
        submit_attempt=manager.workers(NAME, "attempt", ATTEMPTS, growing=True),
        mode=lambda: mode_selector.mode,
        may_write=manager.may_write,
        wake=manager.waker(NAME),
        request_resync=manager.resync.request,
    )
    limits = Limits(
        pods_per_second=settings.pods_per_second,
        pool_share=settings.pool_share,
        hold_share=settings.hold_share,
        delete_after=settings.delete_after,
        report_pending_after=settings.report_pending_after,
    )
    evictions = EvictionController(manager.store, dependencies, limits)
    manager.add(NAME, evictions.run_due, When.SYNCED, checks_liveness=True)

    def update_mode() -> None:
        if served := status.served:
            obstacle = find_obstacle(served.minor, served.unwatched.get(RULES, ""))
            mode_selector.update(obstacle, manager.sleep, is_overdue=evictions.is_overdue())

    manager.add("mode", update_mode, When.ALWAYS)

    client = RuleStatusClient(api, manager.path)
    writer = RuleStatusWriter(
        evictions,
        client,
        manager.clock,
        manager.metrics,
        mode_selector,
        events=events,
        is_current=partial(_is_current, manager),
    )

    def write_conditions() -> None:
        writer.write_due(status.synced and mode_selector.mode is Mode.EVICT and manager.may_write())

    manager.add("rule conditions", write_conditions, When.ALWAYS)

    rights = DeletionRights(api, settings.namespaces)
    manager.details["MissingPermissions"] = lambda: rights.missing or "none"
    if settings.delete_after is not None:
        manager.add("permissions", rights.report, When.ALWAYS)


def _is_current(manager: Manager, rule: DeviceTaintRule) -> bool:
    """Returns whether the store has all pods that use the devices of the rule."""
    if not manager.watches.knows_all_pods():
        return False
    selection = taints.selection(rule.spec)
    if selection is None or rule.spec.taint.known_effect is not Effect.NO_EXECUTE:
        return True
    if manager.settings.namespaces:  # a confirmation needs the claims of all namespaces
        return True
    return manager.confirmations.doubt(AllClaimsCached(selection)) is None


def _setup_mode(manager: Manager) -> ModeSelector:
    rules = ProbeRuleClient(manager.api, manager.path)
    probe = InTreeEvictorProbe(rules, manager.clock.monotonic, manager.metrics)
    mode = ModeSelector(manager.settings.mode, probe, manager.term, manager.waker(NAME))
    manager.details["Mode"] = mode.__str__
    return mode
