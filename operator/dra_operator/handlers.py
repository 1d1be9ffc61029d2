"""All kopf handlers of the operator. Start reading here, then go on to ``app.py``.

The handlers run on every replica. They put each object into the store, whose subscribers queue the
keys that it concerns; the controllers act on those. Pods that need no device never get here.
For handlers of your own, see ``embedded.py``.

* ``watched`` selects the newest served version of each resource that the operator may watch.
* Only ``kopf.on.event`` is used: kopf's other handlers write annotations and
  finalizers, and its indexes take quadratic time.
* Timers, daemons and ``on.delete`` are not used. They need a finalizer, which would block deletions
  once the operator is uninstalled (ADR 20).
* Handlers return None, since kopf writes any other result to the object's status.
"""

from __future__ import annotations

from typing import Any, Final

import kopf

from dra_core.control.maintenance import GROUP as OWN_GROUP
from dra_core.wire.versions import GROUP as DRA_GROUP
from dra_operator.cache.watches import watched
from dra_operator.process.resources import CLAIMS, MAINTENANCES, PODS, POLICIES, RULES, SLICES

#: Not kopf's default registry: the operator can run inside a program that uses kopf, too.
REGISTRY: Final = kopf.OperatorRegistry()


@kopf.on.login(registry=REGISTRY)
async def log_in(memo: Any, **_: Any) -> kopf.AiohttpSession:
    """Give kopf its HTTP session, at its start and after it has closed the last one.

    ``cache/session.py`` creates the session.
    """
    session: kopf.AiohttpSession = await memo.create_session()
    return session


@kopf.on.event(watched(PODS), group="", registry=REGISTRY)
async def on_pod(event: kopf.RawEvent, memo: Any, **_: Any) -> None:
    """Store a pod. ``eviction/controller.py`` evicts it for a NoExecute taint on its device.

    A pod that ends makes room for the next eviction, and may finish a rule or a drain
    (``maintenance/controller.py``). The health of its devices may start a repair
    (``repair/controller.py``).
    """
    _store(PODS, event, memo)


@kopf.on.event(watched(CLAIMS), group=DRA_GROUP, registry=REGISTRY)
async def on_claim(event: kopf.RawEvent, memo: Any, **_: Any) -> None:
    """Store a ResourceClaim. ``attaching/controller.py`` attaches and detaches its devices.

    Its allocation tells ``eviction/controller.py`` which pods a taint evicts. A deallocation may
    finish a drain (``maintenance/controller.py``).
    """
    _store(CLAIMS, event, memo)


@kopf.on.event(watched(SLICES), group=DRA_GROUP, registry=REGISTRY)
async def on_slice(event: kopf.RawEvent, memo: Any, **_: Any) -> None:
    """Store a ResourceSlice. ``eviction/controller.py`` evicts pods for its NoExecute taints.

    A fault may start a repair (``repair/controller.py``). ``maintenance/controller.py`` taints a
    new device if a DeviceMaintenance selects it.
    """
    _store(SLICES, event, memo)


@kopf.on.event(watched(RULES), group=DRA_GROUP, registry=REGISTRY)
async def on_taint_rule(event: kopf.RawEvent, memo: Any, **_: Any) -> None:
    """Store a DeviceTaintRule. ``eviction/controller.py`` evicts pods if it is NoExecute.

    ``eviction/rule_status.py`` writes the rule's condition EvictionInProgress. Deleting the rule
    cancels the evictions that have not begun.
    """
    _store(RULES, event, memo)


@kopf.on.event(watched(MAINTENANCES), group=OWN_GROUP, registry=REGISTRY)
async def on_maintenance(event: kopf.RawEvent, memo: Any, **_: Any) -> None:
    """Store a DeviceMaintenance. ``maintenance/controller.py`` drains its devices.

    A drain taints the devices, and evicts their pods within their disruption budgets.
    """
    _store(MAINTENANCES, event, memo)


@kopf.on.event(watched(POLICIES), group=OWN_GROUP, registry=REGISTRY)
async def on_repair_policy(event: kopf.RawEvent, memo: Any, **_: Any) -> None:
    """Store a DeviceRepairPolicy. ``repair/controller.py`` repairs the devices that it selects.

    Failed devices are drained, repaired and tested, unless the policy is suspended.
    """
    _store(POLICIES, event, memo)


def _store(plural: str, event: kopf.RawEvent, memo: Any) -> None:
    """Pass an event to ``cache/reflector.py``, which updates ``cache/store.py``."""
    namespace = event["object"]["metadata"].get("namespace", "")
    memo.reflector_of(plural, namespace).deliver(event["type"], event["object"])
