"""Calls ``pools()`` of the driver, in a thread of its own because a driver may be slow."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import structlog

from dra_core.errors import DraError, InvalidValue
from dra_core.model.slices import Pool
from dra_core.publishing import copies
from dra_driver.publishing.rate_limits import backoff

_log = structlog.get_logger(__name__)

#: If a call of ``pools()`` takes more seconds than this, the readiness probe reports it.
SLOW: Final = 30.0
#: Seconds from ``pools_changed()`` to the call of ``pools()``, so that several changes need only
#: one call; minimum number of seconds between two calls.
DELAY, MIN_INTERVAL = 0.02, 0.2


@dataclass(frozen=True, slots=True)
class DiscoveryResult:
    """The pools that the driver returned.

    ``error`` is set if the driver failed, ``pool_errors`` if individual pools are invalid.
    """

    pools: tuple[Pool, ...] = ()
    error: str = ""
    pool_errors: Mapping[str, str] = field(default_factory=dict)


class Discovery:
    """Asks the driver for its pools every ``rescan`` seconds, and earlier after a failure."""

    def __init__(
        self,
        pools: Callable[[], Sequence[Pool]],
        handle: Callable[[DiscoveryResult], None],
        *,
        rescan: float,
        on_pool: Callable[[Pool], None] = lambda _: None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._pools = pools
        self._handle = handle
        self._rescan = rescan
        self._on_pool = on_pool
        self._clock = clock
        self._changed = threading.Event()
        self._stopping = threading.Event()
        self._began: float | None = None
        self._before: dict[str, Pool] = {}

    def refresh(self) -> None:
        """Ask the driver for its pools soon. Thread-safe."""
        self._changed.set()

    def stop(self) -> None:
        self._stopping.set()
        self._changed.set()

    @property
    def last_error(self) -> str:
        """An error message if the driver takes unusually long to report pools, otherwise empty."""
        began = self._began
        if began is not None and self._clock() - began > SLOW:
            return f"discovery has been running for {self._clock() - began:.0f} s"
        return ""

    def run(self) -> None:
        failures = 0
        while not self._stopping.is_set():
            self._changed.clear()
            self._began = self._clock()
            found = self.discover()
            self._began = None
            ended = self._clock()
            failures = failures + 1 if found.error else 0
            self._handle(found)
            wait = backoff(failures) if failures else self._rescan
            if self._changed.wait(min(wait, self._rescan)):
                self._stopping.wait(max(DELAY, ended + MIN_INTERVAL - self._clock()))

    def discover(self) -> DiscoveryResult:
        """Returns copies of the driver's pools, because the driver may change its objects later."""
        pools: list[Pool] = []
        errors: dict[str, str] = {}
        try:
            for pool in self._pools():
                if not isinstance(pool, Pool):
                    raise InvalidValue(  # noqa: TRY301
                        f"pools() must return Pool objects, not {str(pool)[:40]!r}"
                    )
                name = str(pool.name)
                try:
                    copy = copies.copy_pool(pool, self._before.get(name))
                    self._on_pool(copy)
                    pools.append(copy)
                except Exception as error:  # noqa: BLE001 - other pools must be published
                    errors[name] = f"pool {name!r} is not valid: {type(error).__name__}: {error}"
        except DraError as error:
            _log.error("discovery failed", error=str(error))
            return DiscoveryResult(error=f"discovery failed: {error}")
        # A vendor's code must not end publishing, neither by SystemExit nor by CancelledError.
        except BaseException as error:  # noqa: BLE001
            _log.exception("discovery failed")
            return DiscoveryResult(error=f"discovery failed: {type(error).__name__}, see the log")
        self._before = {str(pool.name): pool for pool in pools}
        return DiscoveryResult(tuple(pools), pool_errors=errors)
