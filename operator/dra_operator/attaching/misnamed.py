"""Protects a pod's device from an attacher that lists it under a wrong pool or device name.

Such an attachment matches no device of its claim, so it looks like a leftover. The only sign of a
wrong name is that one of the claim's devices is missing from the same list.

Hold the controller's lock.
"""

from __future__ import annotations

import structlog

from dra_core.control import binding
from dra_core.model.reduced import ClaimInUse
from dra_operator.attaching.records import AttachmentRecord, AttachmentRecords, may_be_in_use

_log = structlog.get_logger(__name__)


def must_keep(records: AttachmentRecords, unmatched: AttachmentRecord, claim: ClaimInUse) -> bool:
    """Returns whether an attachment that its claim does not seem to need has to stay.

    Read ``claim`` from the API server: the previous leader may just have set its conditions.
    """
    if any(other.target for other in records.others(unmatched)):
        return False  # another claim needs this device, and a real leftover would block it
    unlisted = records.unlisted_targets(unmatched, claim)
    return any(may_be_in_use(binding.condition_state(target, claim.devices)) for target in unlisted)


def warn_once(records: AttachmentRecords, unmatched: AttachmentRecord, claim: ClaimInUse) -> None:
    """Log the listed name beside those of the claim's missing devices, once until they match."""
    unlisted = records.unlisted_targets(unmatched, claim)
    report = unmatched.device, unmatched.kept
    is_new = False
    for target in unlisted:
        record = records.records.get((claim.uid, target.device))
        if record is not None and report not in record.reported_names:
            record.reported_names.add(report)
            is_new = True
    if not is_new:
        return
    _log.warning(
        "listed attachment matches no device of its claim",
        claim=f"{claim.namespace}/{claim.name}",
        listed=str(unmatched.device),
        allocated=", ".join(str(target.device) for target in unlisted),
        action="keep" if unmatched.kept else "detach",
        advice="check that list_attachments() returns the device of the request unchanged",
    )
