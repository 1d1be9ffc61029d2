"""The attacher ``delay``, which simulates a slow attachment without any hardware."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import ClassVar

from dra_operator.api import (
    Attachment,
    AttachmentOwner,
    AttachProgress,
    AttachRequest,
    Context,
    DeviceId,
    InvalidValue,
)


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
        self._began: dict[tuple[DeviceId, AttachmentOwner], tuple[str, float]] = {}

    def attach(self, request: AttachRequest, timeout: float) -> AttachProgress:  # noqa: ARG002
        key, now = (request.device, request.owner), time.monotonic()
        if self._began.get(key, ("", 0.0))[0] != request.node:
            self._began[key] = request.node, now
        done = now >= self._began[key][1] + self._seconds
        return AttachProgress(done, "" if done else f"attaching takes {self._seconds} s")

    def verify(self, request: AttachRequest, timeout: float) -> None:
        """Does nothing, because a simulated device always works."""

    def detach(self, device: DeviceId, owner: AttachmentOwner, timeout: float) -> AttachProgress:  # noqa: ARG002
        self._began.pop((device, owner), None)
        return AttachProgress(True)

    def list_attachments(self, timeout: float) -> Sequence[Attachment]:  # noqa: ARG002
        return [Attachment(d, node, owner) for (d, owner), (node, _) in self._began.copy().items()]
