"""Reads the claim of an operation from the API server, within limits of time and memory."""

from __future__ import annotations

import contextlib
import threading
import time
from typing import Final

from dra_core.errors import ApiUnauthorized, ApiUnavailable, InvalidClaimParameters
from dra_core.model.claims import Claim, ClaimReference
from dra_core.wire import weights
from dra_driver.claims.claim_client import ClaimClient
from dra_driver.claims.large_claims import NEW_WEIGHT_MAX, LargeClaims
from dra_driver.claims.operations import Check, ClaimOperations
from dra_driver.claims.prepared_claims import PreparedClaims

#: Seconds for which the driver retries to read a claim, unless the server says how long to wait.
#: The kubelet would retry only after a minute or more.
_READ_TIMEOUT: Final = 1.5
#: Seconds that an unprepare waits for the API server.
_BRIEF_TIMEOUT: Final = 2.0


class ClaimReads:
    """Only the thread of an operation may call these methods. They raise ApiError and ClaimGone."""

    def __init__(
        self,
        claims: ClaimClient,
        prepared: PreparedClaims,
        large_claims: LargeClaims,
        operations: ClaimOperations,
    ) -> None:
        self._claim_client = claims
        self._prepared = prepared
        self._large_claims = large_claims
        self._operations = operations

    def once(self, reference: ClaimReference) -> Claim:
        return self._claim_client.read(reference)

    def with_retries(self, reference: ClaimReference, max_weight: int | None = None) -> Claim:
        """Read a claim, and retry after temporary errors."""
        deadline = time.monotonic() + _READ_TIMEOUT
        pause = 0.2
        while True:
            try:
                return self._claim_client.read(reference, max_weight)
            except (ApiUnavailable, ApiUnauthorized) as error:
                if isinstance(error, ApiUnavailable) and error.retry_after:
                    description = f"the API server, which is busy ({error})"
                    self._operations.wait_for(threading.Event(), description, error.retry_after)
                    deadline = time.monotonic() + _READ_TIMEOUT
                elif time.monotonic() + pause <= deadline:
                    time.sleep(pause)
                    pause *= 2
                else:
                    raise

    def to_prepare(self, reference: ClaimReference, check: Check) -> Claim:
        """Read a claim once there is memory for it. Refuse a new claim that is too large."""
        with contextlib.suppress(weights.TooHeavy):
            return self.with_retries(reference, weights.ORDINARY)
        self._large_claims.wait_to_read(NEW_WEIGHT_MAX, check)
        with contextlib.suppress(weights.TooHeavy):
            return self.with_retries(reference, NEW_WEIGHT_MAX)
        if not self._prepared.is_known(reference.uid):
            raise InvalidClaimParameters(
                f"claim {reference} is too large: it would take more than the driver's limit of "
                f"{NEW_WEIGHT_MAX >> 20} MiB of memory; create it again with shorter parameters, "
                "tolerations and metadata"
            )
        self._large_claims.wait_to_read(NEW_WEIGHT_MAX + 1, check)
        return self.with_retries(reference)

    def to_unprepare(self, reference: ClaimReference, check: Check) -> Claim:
        """Read a claim of any size, briefly and without retries, since a pod waits to end."""
        client = self._claim_client.with_timeout(_BRIEF_TIMEOUT)
        with contextlib.suppress(weights.TooHeavy):
            return client.read(reference, weights.ORDINARY)
        self._large_claims.wait_to_read(NEW_WEIGHT_MAX + 1, check)
        return client.read(reference)
