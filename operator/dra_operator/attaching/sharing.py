"""Decides how the claims of one device share its attachment.

Admin access and shares give a device several claims, but an attacher allows it one owner. So an
attachment keeps the name of the claim for which it was made, the other claims on its node use it
under that name, and the last of them detaches it. Nothing is stored: after a restart, the fabric's
list tells which attachment is on the node of a claim. Until that list is read, a ready claim may be
using any attachment of its device.

A claim never takes over an attachment that no claim uses. Between two users of a device who do not
overlap, the attacher thus gets its ``detach``. The cache keeps the order of events only for each
claim, so a record may show a claim that has ended: the reconciler asks the API server before it
relies on one.

``others`` are the other records of the device. Hold the controller's lock.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from dra_core.control import binding
from dra_core.control.binding import AttachTarget
from dra_operator.api import Attachment, AttachmentOwner, AttachRequest
from dra_operator.attaching.records import AttachmentRecord

Records = Sequence[AttachmentRecord]


class Holder(NamedTuple):
    """Another claim's allocation of the device, and the attachment that it uses."""

    target: AttachTarget
    attachment: Attachment


def _is_exclusive(target: AttachTarget) -> bool:
    return any(not (result.admin_access or result.share_id) for result in target.results)


def _can_overlap(first: AttachTarget, second: AttachTarget) -> bool:
    return not (_is_exclusive(first) and _is_exclusive(second))


def users_of(owner: AttachmentOwner, others: Records) -> list[AttachTarget]:
    """Returns the allocations that use the attachment of this owner, or may do so."""
    users = []
    for other in others:
        if other.target is None or other.has_failed:
            continue
        if other.has_unknown_attachment or (other.attachment and other.attachment.owner == owner):
            users.append(other.target)
    return users


def holders_to_join(target: AttachTarget, others: Records) -> list[Holder]:
    """Returns the other claims whose attachment on the same node the target may share."""
    holders = []
    for other in others:
        if other.target is None or other.has_failed or other.attachment is None:
            continue
        # A driver may set its binding condition only in the claim that owns the attachment. Other
        # claims then wait in vain, and must not keep the attachment alive for each other.
        is_guest = other.attachment.owner != other.owner
        if is_guest and binding.is_awaited(other.target, other.statuses):
            continue
        if other.attachment.node == target.node and _can_overlap(target, other.target):
            holders.append(Holder(other.target, other.attachment))
    return holders


def holders_elsewhere(
    record: AttachmentRecord, target: AttachTarget, others: Records
) -> list[AttachTarget]:
    """Returns the allocations on other nodes that keep a workload from the device."""
    if target.is_admin_only or record.attachment is not None:
        return []
    holders = []
    for other in others:
        if other.target is None or other.has_failed or other.attachment is None:
            continue
        if other.attachment.node != target.node and _can_overlap(target, other.target):
            holders.append(other.target)
    return holders


def request(
    record: AttachmentRecord, target: AttachTarget, others: Records
) -> AttachRequest | None:
    """Returns the request for the attacher, with all claims that share the attachment.

    Returns None if ``attach`` could move or continue the attachment of another claim.
    """
    if record.attachment is None and _must_be_detached_first(record.owner, target, others):
        return None
    owner = record.attachment_owner
    users = users_of(owner, others)
    if any(user.node != target.node for user in users):
        return None
    results = tuple(result for user in (*users, target) for result in user.results)
    claims = tuple(user.claim for user in (*users, target))
    return AttachRequest(record.device, target.node, owner, results, claims)


def _must_be_detached_first(owner: AttachmentOwner, target: AttachTarget, others: Records) -> bool:
    """Returns whether an attachment in this claim's name is left from a claim it cannot share with.

    That happens if another claim joined the attachment, and this claim was then allocated again.
    """
    for other in others:
        if other.attachment is None or other.attachment.owner != owner:
            continue
        if other.target is None or not _can_overlap(target, other.target):
            return True
    return False


def is_waiting(record: AttachmentRecord, others: Records) -> bool:
    """Returns whether another claim uses an attachment that this claim cannot use.

    An attachment that nobody uses does not count: a device that cannot be detached is not healthy.
    """
    if record.attachment is not None:
        return False
    users = (other for other in others if other.target and not other.has_failed)
    return any(user.attachment or user.has_unknown_attachment for user in users)
