"""Reads claims from the API server within limits of time and memory, and says which have ended."""

from __future__ import annotations

import contextlib
import random
import threading
import time
from collections.abc import Collection, Iterator
from enum import Enum, auto
from typing import Final

import structlog

from dra_core.claims.checkpoints import Checkpoint
from dra_core.errors import (
    ApiError,
    ApiUnauthorized,
    ApiUnavailable,
    ClaimGone,
    InvalidClaimParameters,
    InvalidObject,
)
from dra_core.model.claims import Claim, ClaimReference
from dra_core.names import ClaimUID
from dra_core.wire import weights
from dra_driver.claims.claim_client import ClaimClient
from dra_driver.claims.large_claims import NEW_WEIGHT_MAX, LargeClaims
from dra_driver.claims.operations import Check, ClaimOperations
from dra_driver.claims.prepared_claims import PreparedClaims

_log = structlog.get_logger(__name__)

#: Seconds for which the driver retries to read a claim, unless the server says how long to wait.
#: The kubelet would retry only after a minute or more.
_READ_TIMEOUT: Final = 1.5
#: Seconds for a read while a pod may be waiting: to end, or for a daemon that ``prepare`` restarts.
_BRIEF_TIMEOUT: Final = 2.0


class End(Enum):
    """Whether a prepared claim is deleted, deallocated or allocated differently."""

    ENDED = auto()
    NOT_ENDED = auto()
    UNKNOWN = auto()


class ClaimReads:
    """Reads raise ApiError and ClaimGone. Those that retry need the thread of an operation."""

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

    def end_of(
        self,
        reference: ClaimReference,
        checkpoint: Checkpoint | None,
        *,
        is_brief: bool = False,
        retries: bool = False,
    ) -> End:
        """Asks the API server whether a claim has ended. An error makes that unknown."""
        try:
            if retries:
                claim = self.with_retries(reference)
            else:
                claim = self.once(reference, is_brief=is_brief)
        except ClaimGone:
            return End.ENDED
        except (ApiError, InvalidObject) as error:
            if retries:  # a pod waits; the periodic checks would fill the log during an outage
                _log.warning("failed to read claim", holder=str(reference), error=str(error))
            return End.UNKNOWN
        return End.NOT_ENDED if self._prepared.has_allocation(claim, checkpoint) else End.ENDED

    def poll(self, claims: Collection[ClaimUID]) -> Iterator[tuple[ClaimReference, End]]:
        """Asks for the end of each claim that is completely prepared, until one is unknown.

        That spares the API server. The order is random, so that one claim cannot block the others.
        """
        for checkpoint in map(self._prepared.read, random.sample(list(claims), len(claims))):
            if checkpoint is None or not checkpoint.cdi:
                continue  # the recovery restores a lost checkpoint, and repeats a failed unprepare
            end = self.end_of(checkpoint.claim.reference, checkpoint)
            if end is End.UNKNOWN:
                return
            yield checkpoint.claim.reference, end

    def once(self, reference: ClaimReference, *, is_brief: bool = False) -> Claim:
        if not reference.name:  # a list of all claims has not found its UID
            raise ClaimGone(f"the claim with UID {reference.uid} does not exist")
        if is_brief:
            return self._claim_client.with_timeout(_BRIEF_TIMEOUT).read(reference)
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
