"""The attacher ``delay``, which simulates a slow attachment without any hardware."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import ClassVar, NamedTuple

from dra_operator.api import (
    Attachment,
    AttachmentOwner,
    AttachProgress,
    AttachRequest,
    Context,
    DeviceId,
    InvalidValue,
)


class _Attempt(NamedTuple):
    node: str
    started_at: float


class DelayAttacher:
    """Reports a device as attached once the option ``seconds`` has passed.

    Its state is in memory, so after a restart the operator attaches each device again.
    """

    EXTERNAL_CONDITIONS: ClassVar[Sequence[str]] = ()

    def __init__(self, context: Context) -> None:
        options = dict(context.options)
        seconds = options.pop("seconds", "0")
        if options or not (seconds.isascii() and seconds.isdigit()):
            raise InvalidValue(
                f"attacher delay: options {dict(context.options)} are not valid; use seconds=NUMBER"
            )
        self._seconds = int(seconds)
        self._attempts: dict[tuple[DeviceId, AttachmentOwner], _Attempt] = {}

    def attach(self, request: AttachRequest, timeout: float) -> AttachProgress:  # noqa: ARG002
        key = (request.device, request.owner)
        now = time.monotonic()
        attempt = self._attempts.get(key)
        if attempt is None or attempt.node != request.node:
            attempt = _Attempt(request.node, started_at=now)
            self._attempts[key] = attempt
        if now < attempt.started_at + self._seconds:
            return AttachProgress(False, f"attaching takes {self._seconds} s")
        return AttachProgress(True)

    def verify(self, request: AttachRequest, timeout: float) -> None:
        """Does nothing, because a simulated device always works."""

    def detach(self, device: DeviceId, owner: AttachmentOwner, timeout: float) -> AttachProgress:  # noqa: ARG002
        self._attempts.pop((device, owner), None)
        return AttachProgress(True)

    def list_attachments(self, timeout: float) -> Sequence[Attachment]:  # noqa: ARG002
        attempts = self._attempts.copy()  # other threads may attach or detach meanwhile
        return [
            Attachment(device, attempt.node, owner) for (device, owner), attempt in attempts.items()
        ]
