"""The attacher ``fabric``, for the simulated fabric manager of :mod:`dra_sandbox.fabric`."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import asdict
from typing import ClassVar, Final

import dra_fabric_client as client
from dra_fabric_client import Client, RequestError, Unreachable
from dra_operator.api import (
    AttachFailed,
    Attachment,
    AttachmentOwner,
    AttachProgress,
    AttachRequest,
    Context,
    DeviceId,
    DeviceName,
    DriverName,
    InvalidValue,
    PoolName,
    RetryLater,
)

#: HTTP statuses after which a retry can succeed: device busy, no free slot on the node.
_RETRYABLE: Final = (409, 507)


class FabricAttacher:
    """Attaches the devices of the pool ``pool`` through the fabric manager at ``url``."""

    #: The driver on the node sets these conditions (``dra-driver --profile=fabric``).
    EXTERNAL_CONDITIONS: ClassVar[Sequence[str]] = (
        "fabric.example.com/NodeReady",
        "fabric.example.com/NodeFailed",
    )

    def __init__(self, context: Context) -> None:
        options = dict(context.options)
        url = options.pop("url", "http://127.0.0.1:8600")
        pool = options.pop("pool", "fabric")
        if options:
            key = re.split(r"[:\s]", next(iter(options)))[0]  # the rest may be a password
            raise InvalidValue(f"attacher fabric: unknown option {key!r}; use url or pool")
        try:
            self._client = Client(url)
        except ValueError as error:
            raise InvalidValue(f"attacher fabric: invalid option url: {error}") from error
        self._driver = DriverName(context.driver)
        self._pool = PoolName(pool)

    def attach(self, request: AttachRequest, timeout: float) -> AttachProgress:
        """Start or continue to attach a device. The operator repeats the call until it is done.

        The owner's other attachments of this device, such as one on another node, are removed.
        """
        device = request.device
        node = request.node
        if device.pool != self._pool:
            raise AttachFailed("UnknownPool", f"the fabric has only the pool {self._pool!r}")
        if not node:
            raise AttachFailed(
                "NoNode",
                "the allocation does not select a single node; set bindsToNode on the device",
            )
        existing = self._find(device, request.owner, timeout)
        usable = [item for item in existing if item.node == node and item.state != "detaching"]
        # Guests are the other claims that share the owner's attachment.
        guests = [asdict(claim) for claim in request.claims if claim.uid != request.owner.uid]
        has_new_guest = any(guest not in item.guests for item in usable for guest in guests)
        try:
            for item in existing:
                if item not in usable[:1] and item.state != "detaching":
                    self._client.detach(item.id, timeout)
            if not existing or has_new_guest:
                owner = asdict(request.owner)
                usable = [self._client.attach(device.device, node, owner, timeout, guests)]
        except Unreachable as error:
            raise RetryLater(str(error)) from error
        except RequestError as error:
            if error.status in _RETRYABLE or error.status >= 500:
                raise RetryLater(str(error)) from error
            raise AttachFailed(error.reason, str(error)) from error
        if not usable or len(existing) > 1:
            return AttachProgress(False, "waiting for an earlier attachment to be removed")
        state = usable[0].state
        return AttachProgress(state == "attached", f"the fabric reports the device as {state}")

    def verify(self, request: AttachRequest, timeout: float) -> None:
        """Raise RetryLater unless the device is attached to its node and its link is up."""
        for item in self._find(request.device, request.owner, timeout):
            if item.node == request.node and item.state == "attached" and item.link == "up":
                return
        raise RetryLater(f"the link of {request.device.device} on node {request.node} is not up")

    def detach(self, device: DeviceId, owner: AttachmentOwner, timeout: float) -> AttachProgress:
        """Start or continue to detach a device, which is done when the fabric stops listing it."""
        existing = self._find(device, owner, timeout)
        try:
            for item in existing:
                if item.state != "detaching":
                    self._client.detach(item.id, timeout)
        except (Unreachable, RequestError) as error:
            raise RetryLater(str(error)) from error
        return AttachProgress(not existing, "the fabric reports the device as detaching")

    def list_attachments(self, timeout: float) -> Sequence[Attachment]:
        """Returns the fabric's attachments that belong to claims, each with its stored owner."""
        attachments = []
        for item in self._list(timeout):
            try:
                owner = AttachmentOwner(**item.tag)
            except TypeError:
                continue  # attached by a client that is not an operator
            device = DeviceId(self._driver, self._pool, DeviceName(item.device))
            attachments.append(Attachment(device, item.node, owner))
        return attachments

    def _find(
        self, device: DeviceId, owner: AttachmentOwner, timeout: float
    ) -> list[client.Attachment]:
        """Returns the attachments of this device that belong to this owner."""
        tag = asdict(owner)
        attachments = self._list(timeout)
        return [item for item in attachments if (item.device, item.tag) == (device.device, tag)]

    def _list(self, timeout: float) -> list[client.Attachment]:
        try:
            return self._client.attachments(timeout)
        except (Unreachable, RequestError) as error:
            raise RetryLater(str(error)) from error
