"""Writes Events about pods, claims and rules."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Final

import structlog

from dra_core.control import drain_deadlines, maintenance
from dra_core.errors import ApiError, ApiNotFound
from dra_core.model.claims import ClaimReference
from dra_core.model.reduced import ClaimInUse, Pod
from dra_core.wire.versions import GROUP
from dra_operator.process.interfaces import OwnObject, Subject
from dra_operator.process.resources import CLAIMS, RULES, PathResolver, api_version
from dra_service.kube.api_errors import is_namespace_terminating
from dra_service.kube.client import ApiClient
from dra_service.kube.events import EventSource, post_event

_log = structlog.get_logger(__name__)


#: Seconds until the same Event can be recorded again. A taint may come and go every second.
REPEAT_INTERVAL: Final = 300.0


class KubeEventRecorder:
    """Records Events in the API server. Thread-safe."""

    def __init__(
        self,
        api: ApiClient,
        path: PathResolver,
        instance: str,
        action: str,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._api = api
        self._path = path
        self._source = EventSource("dragoman-operator", instance, action)
        self._clock = clock
        self._lock = threading.Lock()
        #: When each Event was recorded, by UID, reason and note; the oldest come first.
        self._recorded: dict[tuple[str, str, str], float] = {}

    def record(self, subject: Subject, kind: str, reason: str, note: str) -> bool:
        identity = (subject.uid, reason, note)
        # A pod's last notice of a deadline is the one that counts, so none may be dropped.
        if reason != drain_deadlines.EVENT and not self._is_due(identity):
            return True
        reference = self._reference(subject)
        event = self._source.new_event(reference, kind, reason, note, name=subject.name)
        try:
            post_event(self._api, event)
        except ApiError as error:
            with self._lock:
                self._recorded.pop(identity, None)
            log = _log.debug if _is_namespace_deleted(error) else _log.warning
            log("failed to record event", object=str(subject), reason=reason, error=str(error))
            return False
        return True

    def _is_due(self, event: tuple[str, str, str]) -> bool:
        """Returns whether the Event was not recorded recently, and if so, notes it as recorded."""
        with self._lock:
            now = self._clock()
            while self._recorded:
                oldest = next(iter(self._recorded))
                if self._recorded[oldest] > now - REPEAT_INTERVAL:
                    break
                del self._recorded[oldest]
            if event in self._recorded:
                return False
            self._recorded[event] = now
            return True

    def _reference(self, subject: Subject) -> dict[str, str]:
        if isinstance(subject, Pod):
            kind = {"apiVersion": "v1", "kind": "Pod", "namespace": subject.namespace}
        elif isinstance(subject, ClaimInUse | ClaimReference):
            kind = {**self._kind(CLAIMS, "ResourceClaim"), "namespace": subject.namespace}
        elif isinstance(subject, OwnObject):
            kind = {**maintenance.KIND, "kind": subject.kind}
        else:
            kind = self._kind(RULES, "DeviceTaintRule")
        return {"name": subject.name, "uid": subject.uid, **kind}

    def _kind(self, plural: str, kind: str) -> dict[str, str]:
        path = self._path(plural) or f"/apis/{GROUP}/v1/{plural}"
        return {"apiVersion": api_version(path), "kind": kind}


def _is_namespace_deleted(error: ApiError) -> bool:
    """Returns whether the namespace of an Event is terminating or already gone."""
    if isinstance(error, ApiNotFound):
        return error.detail.startswith('namespaces "')
    return is_namespace_terminating(error)
