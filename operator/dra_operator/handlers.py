"""All kopf handlers of the operator. Start reading here, then go on to ``app.py``.

The handlers run on every replica and only pass changes on; the controllers act on them. ``memo``
has the store, and what controllers have put into ``Manager.memo``.

* ``is_watched`` selects the newest served version of each resource that the operator may watch.
* Objects of others get only ``kopf.on.event``: kopf's other handlers write annotations and
  finalizers, and its indexes take quadratic time.
* Timers, daemons and ``on.delete`` are not used. They need a finalizer, which would block deletions
  once the operator is uninstalled (ADR 20).
* Handlers return None, since kopf writes any other result to the object's status.
"""

from __future__ import annotations

from typing import Any, Final

import kopf

from dra_core.control.maintenance import ASKED
from dra_core.control.maintenance import GROUP as OWN_GROUP
from dra_core.wire.versions import GROUP as DRA_GROUP
from dra_operator.cache.watches import is_watched
from dra_operator.process.resources import MAINTENANCES, POLICIES

#: Not kopf's default registry: the operator can run inside a program that uses kopf, too.
REGISTRY: Final = kopf.OperatorRegistry()


def is_maintenance(resource: kopf.Resource) -> bool:
    return resource.plural == MAINTENANCES and is_watched(resource)


def is_policy(resource: kopf.Resource) -> bool:
    return resource.plural == POLICIES and is_watched(resource)


@kopf.on.login(registry=REGISTRY)
async def log_in(memo: Any, **_: Any) -> kopf.AiohttpSession:
    """kopf calls this at its start, and after the API server has rejected the credentials."""
    session: kopf.AiohttpSession = await memo.create_session()
    return session


@kopf.on.event(is_watched, group="", registry=REGISTRY)
@kopf.on.event(is_watched, group=DRA_GROUP, registry=REGISTRY)
@kopf.on.event(is_watched, group=OWN_GROUP, registry=REGISTRY)
async def store_object(event: kopf.RawEvent, resource: kopf.Resource, memo: Any, **_: Any) -> None:
    """Pods, ResourceClaims, ResourceSlices, DeviceTaintRules, and objects of our own CRDs."""
    memo.store.handle(resource.plural, event["type"], event["object"])
    memo.requests.note_object(resource.plural, event["object"]["metadata"].get("namespace", ""))


@kopf.on.create(is_maintenance, group=OWN_GROUP, registry=REGISTRY)
@kopf.on.update(is_maintenance, group=OWN_GROUP, registry=REGISTRY)
@kopf.on.resume(is_maintenance, group=OWN_GROUP, registry=REGISTRY)
async def start_drain(body: kopf.Body, memo: Any, **_: Any) -> None:
    memo.maintenances.start(body.metadata["name"], body.metadata["uid"])


@kopf.on.event(is_maintenance, group=OWN_GROUP, registry=REGISTRY)
async def follow_drain(event: kopf.RawEvent, body: kopf.Body, memo: Any, **_: Any) -> None:
    if event["type"] == "DELETED":
        memo.maintenances.stop(body.metadata["uid"])
    elif body.metadata.annotations.get(ASKED, "") != body.status.get("answered", ""):
        memo.maintenances.asked(body.metadata["uid"])


@kopf.on.create(is_policy, group=OWN_GROUP, registry=REGISTRY)
@kopf.on.update(is_policy, group=OWN_GROUP, registry=REGISTRY)
@kopf.on.resume(is_policy, group=OWN_GROUP, registry=REGISTRY)
async def start_repairs(body: kopf.Body, memo: Any, **_: Any) -> None:
    memo.repairs.start(body.metadata["name"], body.metadata["uid"])


@kopf.on.event(is_policy, group=OWN_GROUP, registry=REGISTRY)
async def stop_repairs(event: kopf.RawEvent, memo: Any, **_: Any) -> None:
    if event["type"] == "DELETED":
        memo.repairs.stop(event["object"]["metadata"]["uid"])
