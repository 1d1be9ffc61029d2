"""Sets binding conditions, for drivers that confirm on the node that a device is attached."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from typing import Final

import structlog

from dra_core.control import binding
from dra_core.errors import ApiConflict, ApiForbidden, ApiInvalid
from dra_core.model.devices import DeviceId
from dra_core.model.objects import Condition
from dra_core.names import DriverName
from dra_driver.claims.claim_client import ClaimClient
from dra_driver.claims.status_refusals import StatusRefusals
from dra_driver.interfaces import BindingConditionUpdate

_log = structlog.get_logger(__name__)

#: Attempts to write a claim while other clients change the same claim.
_ATTEMPTS: Final = 5


class BindingConditions:
    """Sets binding conditions in the status of claims. Thread-safe."""

    def __init__(
        self,
        name: DriverName,
        claims: ClaimClient,
        now: Callable[[], datetime],
        refusals: StatusRefusals,
    ) -> None:
        self._refusals = refusals
        self._name = name
        self._claims = claims
        self._now = now

    def set(self, update: BindingConditionUpdate) -> bool:
        """Write one condition. Returns False if it already had the wanted status."""
        device = DeviceId(self._name, update.pool, update.device)
        status = "True" if update.met else "False"
        condition = Condition(update.condition, status, update.reason, update.message)
        for attempt in range(1, _ATTEMPTS + 1):
            claim = self._claims.read(update.claim)
            entries = binding.condition_update(claim, device, condition, self._now())
            if not entries:
                return False
            try:
                self._claims.apply(claim, (*device, update.condition), entries)
                break
            except ApiConflict:
                if attempt == _ATTEMPTS:
                    raise
            except (ApiForbidden, ApiInvalid) as error:
                self._refusals.report(update.claim, error)
                raise
        self._refusals.forget(update.claim)
        _log.info(
            "binding condition set",
            claim=str(update.claim),
            device=str(device),
            condition=update.condition,
            met=update.met,
            reason=update.reason,
        )
        return True
