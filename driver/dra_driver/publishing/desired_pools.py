"""Validates the pools that the driver reports, and keeps the last valid version of each."""

from __future__ import annotations

from typing import Final

from dra_core.errors import InvalidValue
from dra_core.model.slices import Pool
from dra_core.names import DriverName, NodeName, PoolName
from dra_core.publishing.pool_validator import PoolValidator, ValidatedPool
from dra_core.schema.servers import GATES, Server
from dra_driver.publishing.discovery import DiscoveryResult
from dra_driver.publishing.events import EventRecorder

#: The rules of older servers would reject devices that the later steps make valid.
_OLDEST_RULES: Final = 36


class DesiredPools:
    def __init__(self, driver: DriverName, node: NodeName | None, events: EventRecorder) -> None:
        self._events = events
        self._validator = PoolValidator(driver, node)
        #: None until the driver has reported its pools.
        self.pools: dict[PoolName, ValidatedPool] | None = None
        #: Pools that have been invalid in all reports of the driver. Their slices stay unchanged.
        self.never_valid: frozenset[PoolName] = frozenset()
        #: Why some pools cannot be published as the driver reports them; empty if all can.
        self.last_error = ""

    def update(self, found: DiscoveryResult, server_minor: int) -> None:
        self.last_error = found.error
        note = found.error and f"{found.error}; published pools stay unchanged"
        self._events.record("DiscoveryFailed", "", note)
        if found.error:
            return
        minor = min(max(server_minor, _OLDEST_RULES), max(GATES))
        self._validator.server = Server(minor, dict.fromkeys(GATES[minor], True))
        results: dict[str, ValidatedPool | str] = dict(found.pool_errors)
        for pool in found.pools:
            given: object = pool.name  # str() would change a member of an enum
            name = given if isinstance(given, str) else str(given)
            twice = f"the driver reports two pools named {name!r}; names must be unique"
            results[name] = twice if name in results else self._validate(pool)
        errors = {name: error for name, error in results.items() if isinstance(error, str)}
        valid = {PoolName(name): v for name, v in results.items() if not isinstance(v, str)}
        self.pools = valid | {name: v for name, v in (self.pools or {}).items() if name in errors}
        self.never_valid = frozenset(map(PoolName, errors)).difference(self.pools)
        self.last_error = "; ".join(errors.values())
        self._validator.keep_only(self.pools)

        problems = {s: text for v in self.pools.values() for s, text in v.pool.problems.items()}
        self._events.log_new("driver reports a problem", problems)
        self._events.record_all(
            "DriverProblem", {s: t and f"{s}: {t}" for s, t in problems.items()}
        )
        self._events.log_new("invalid pool", {f"pool {name}": e for name, e in errors.items()})
        notes = {name: f"{e}; the published pool stays unchanged" for name, e in errors.items()}
        self._events.record_all("InvalidPool", notes)

    def _validate(self, pool: Pool) -> ValidatedPool | str:
        try:
            return self._validator.validate(pool)
        except InvalidValue as error:
            return str(error)
        except Exception as error:  # noqa: BLE001 - a vendor's pool must not end publishing
            return f"pool {str(pool.name)!r} is not valid: {type(error).__name__}: {error}"
