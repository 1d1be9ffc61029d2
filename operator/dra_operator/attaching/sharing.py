"""Decides how the claims of one device share its attachment.

Admin access and shares give a device several claims, but an attacher allows it one owner. So an
attachment keeps the name of the claim for which it was made, the other claims on its node use it
under that name, and the last of them detaches it. Nothing is stored: after a restart, the fabric's
list tells which attachment is on the node of a claim. Until then, a ready claim may be using any.

A claim never takes over an attachment that no claim uses. Between two users of a device who do not
overlap, the attacher thus gets its ``detach``.

``others`` are the other records of the device. Hold the controller's lock.
"""

from __future__ import annotations

from collections.abc import Sequence

from dra_core.control import binding
from dra_core.control.binding import AttachTarget
from dra_operator.api import Attachment, AttachmentOwner, AttachRequest
from dra_operator.attaching.records import AttachmentRecord

Records = Sequence[AttachmentRecord]


def users_of(owner: AttachmentOwner, others: Records) -> list[AttachTarget]:
    """Returns the allocations that use the attachment of this owner, or may do so."""
    found = []
    for other in others:
        if other.target is None or other.has_failed:
            continue
        if other.has_unknown_attachment or (other.attachment and other.attachment.owner == owner):
            found.append(other.target)
    return found


def attachment_to_join(node: str, others: Records) -> Attachment | None:
    for other in others:
        if other.target is None or other.has_failed or other.attachment is None:
            continue
        # A driver may confirm a device only for the owner. Claims that wait for that in vain must
        # not hand the attachment on to each other.
        is_guest = other.attachment.owner != other.owner
        if is_guest and binding.is_awaited(other.target, other.statuses):
            continue
        if other.attachment.node == node:
            return other.attachment
    return None


def request(
    record: AttachmentRecord, target: AttachTarget, others: Records
) -> AttachRequest | None:
    """Returns None if ``attach`` could take the device from a claim on another node."""
    owner = record.attachment_owner
    users = users_of(owner, others)
    if any(user.node != target.node for user in users):
        return None
    results = tuple(result for user in (*users, target) for result in user.results)
    claims = tuple(user.claim for user in (*users, target))
    return AttachRequest(record.device, target.node, owner, results, claims)


def is_waiting(record: AttachmentRecord, others: Records) -> bool:
    """Returns whether another claim uses an attachment that this claim cannot use.

    One that nobody uses does not count: a device that cannot be detached is not healthy.
    """
    if record.attachment is not None:
        return False
    users = (other for other in others if other.target and not other.has_failed)
    return any(user.attachment or user.has_unknown_attachment for user in users)
