"""Enforces a timeout on attacher calls, so that a hanging call does not block other claims."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future, wait
from typing import Final, TypeVar

import structlog

from dra_core.model.devices import DeviceId
from dra_operator.api import (
    Attacher,
    Attachment,
    AttachmentOwner,
    AttachProgress,
    AttachRequest,
    RetryLater,
)
from dra_operator.attaching import return_values
from dra_service.process import threads, vendor_code

_log = structlog.get_logger(__name__)

T = TypeVar("T")

#: The device and claim of a call; None for the list of attachments.
_Key = tuple[DeviceId, AttachmentOwner] | None

#: An attacher gets this multiple of the timeout, so that it can report its own error first.
_MARGIN: Final = 1.25
_CALLS_MAX: Final = 256


class TimeLimitedAttacher:
    """Wraps an attacher, and raises RetryLater if a call exceeds its timeout.

    Until that call returns, further calls for the same device and claim also raise RetryLater.
    """

    def __init__(self, attacher: Attacher) -> None:
        self.EXTERNAL_CONDITIONS = attacher.EXTERNAL_CONDITIONS or ()
        self._attacher = attacher
        self._lock = threading.Lock()
        self._running: set[_Key] = set()

    def attach(self, request: AttachRequest, timeout: float) -> AttachProgress:
        key = request.device, request.owner
        result = self._call(key, timeout, self._attacher.attach, request)
        return return_values.progress("attach", result)

    def verify(self, request: AttachRequest, timeout: float) -> None:
        key = request.device, request.owner
        result = self._call(key, timeout, vendor_code.call, self._attacher.verify, request)
        if result is False or (isinstance(result, AttachProgress) and not result.done):
            raise RetryLater(f"verify() of the attacher returned {result}")

    def detach(self, device: DeviceId, owner: AttachmentOwner, timeout: float) -> AttachProgress:
        result = self._call((device, owner), timeout, self._attacher.detach, device, owner)
        return return_values.progress("detach", result)

    def list_attachments(self, timeout: float) -> Sequence[Attachment]:
        result = self._call(None, timeout, self._attacher.list_attachments)
        return return_values.attachments(result)

    def _call(self, key: _Key, timeout: float, method: Callable[..., T], *values: object) -> T:
        future: Future[T] = Future()

        def run() -> None:
            try:
                future.set_result(method(*values, timeout))
            except BaseException as error:  # noqa: BLE001 - the caller gets it
                future.set_exception(error)

        with self._lock:
            if len(self._running) >= _CALLS_MAX:
                raise RetryLater(f"{_CALLS_MAX} attacher calls are hanging; restart the operator")
            if key in self._running:
                raise RetryLater("an earlier call of the attacher has not returned")
            threads.start("attacher", run)
            self._running.add(key)
        done = wait([future], _MARGIN * timeout).done
        future.add_done_callback(lambda _: self._running.discard(key))
        if not done:
            future.add_done_callback(lambda _: _log_late(key, future.exception()))
            raise RetryLater(f"the attacher has not returned within its timeout of {timeout:g} s")
        return future.result()


def _log_late(key: _Key, error: BaseException | None) -> None:
    log_fields = {"device": str(key[0]), "uid": key[1].uid} if key else {}
    text = repr(error) if error else None
    _log.warning("attacher returned after its timeout, result ignored", error=text, **log_fields)
