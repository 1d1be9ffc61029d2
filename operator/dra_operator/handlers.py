"""All kopf handlers of the operator. Start reading here, then go on to ``app.py``.

The handlers run on every replica. They put each object into the store, whose subscribers queue the
keys that it concerns; the controllers act on those. Pods that need no device never get here.

* ``is_watched`` selects the newest served version of each resource that the operator may watch.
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
from dra_operator.cache.watches import is_watched

#: Not kopf's default registry: the operator can run inside a program that uses kopf, too.
REGISTRY: Final = kopf.OperatorRegistry()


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
    namespace = event["object"]["metadata"].get("namespace", "")
    memo.reflector_of(resource.plural, namespace).deliver(event["type"], event["object"])
