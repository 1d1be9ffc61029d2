"""Checks the store against the API server, because a watch can miss changes without an error.

A caller asks to confirm a *statement*, such as that some devices are drained, and gets a *doubt*
until the server agrees. Claims cannot be selected by their devices, so one *read* lists all of
them, and answers every caller that asked before it began. It lists the rules last. A rule that the
store had before the read, and that the server has at its end, has kept new claims off its device
all the time.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from typing import Final

from dra_core.control.temporary_taints import held_device
from dra_core.errors import ApiError, ApiExpired
from dra_core.model.devices import DeviceId
from dra_core.model.taints import HELD_RULE_PREFIX, DeviceTaintRule, Effect
from dra_core.pools.taints import Selection, single_device
from dra_core.wire import JSON, reduced
from dra_operator.cache.store import Store
from dra_operator.process.interfaces import Clock
from dra_operator.process.resources import CLAIMS, RULES
from dra_service.process.retries import Retry

#: The shortest pause between two reads, in seconds. Drains that end meanwhile share the next read.
_INTERVAL: Final = 1.0
#: Seconds for which a caller's wait for the next read is too brief to report.
_BRIEF: Final = 5.0
#: How many seconds a finished read remains valid for confirming statements.
_ANSWER_AGE: Final = 10.0
#: Seconds after which a statement that nobody asks about again is forgotten.
_QUESTION_AGE: Final = 60.0
_WAITING: Final = "waiting for the API server to confirm that no claim has the devices"

#: Gets a resource and a ``continue`` token. Returns a page of a consistent list. Raises ApiError.
PageReader = Callable[[str, str], JSON]


@dataclass(frozen=True, slots=True)
class Drained:
    """States that no claim has these devices, and that these rules keep new claims off them."""

    devices: frozenset[DeviceId]
    #: The UID and the device of each rule.
    taints: frozenset[tuple[str, DeviceId]]
    #: Whether it also states that no attacher holds one of the devices.
    is_detached: bool = False


@dataclass(frozen=True, slots=True)
class AllClaimsCached:
    """States that the store has every claim that uses one of the selected devices."""

    selection: Selection


Statement = Drained | AllClaimsCached


def taints_of(rules: Iterable[DeviceTaintRule]) -> frozenset[tuple[str, DeviceId]]:
    """Returns the UID and the device of each NoSchedule rule that names a single device."""
    taints = set()
    for rule in rules:
        device = single_device(rule.spec)
        if device and rule.spec.taint.known_effect is Effect.NO_SCHEDULE:
            taints.add((rule.metadata.uid, device))
    return frozenset(taints)


@dataclass(frozen=True, slots=True)
class Doubt:
    """Why a statement does not count as true yet."""

    message: str
    #: The resource about which the store is wrong, if the server has answered.
    plural: str = ""
    #: Whether the answer is only a moment away.
    is_brief: bool = False
    #: When to ask again.
    seconds: float = _INTERVAL
    #: Whether an attacher holds a device.
    is_held: bool = False


@dataclass(slots=True)
class _Question:
    """When a caller asked to confirm a statement, and the last doubt about it."""

    asked_at: float
    repeated_at: float
    doubt: Doubt | None = None
    #: While the server contradicts the store, the reads become rarer.
    retry: Retry = field(default_factory=Retry)


@dataclass(slots=True)
class _Read:
    """The progress and the result of one list of all claims and rules."""

    begun_at: float
    unread: list[str] = field(default_factory=lambda: [CLAIMS, RULES])
    token: str = ""
    #: By pool and device: a claim that has it, as ``namespace/name``.
    claims: dict[tuple[str, str], dict[DeviceId, str]] = field(default_factory=dict)
    taints: set[tuple[str, DeviceId]] = field(default_factory=set)
    held: set[DeviceId] = field(default_factory=set)


class Confirmations:
    """Confirms statements about the store with a consistent list of claims and rules.

    Thread-safe. One caller reads, and the others ask again later instead of waiting for it.
    ``on_outdated`` is called with the plural name of a resource about which the store was wrong.
    """

    def __init__(
        self, read_page: PageReader, store: Store, clock: Clock, on_outdated: Callable[[str], None]
    ) -> None:
        self._read_page = read_page
        self._store = store
        self._clock = clock
        self._on_outdated = on_outdated
        self._lock = threading.Lock()
        self._questions: dict[Statement, _Question] = {}
        #: The last complete read, and when it ended.
        self._latest = _Read(-math.inf)
        self._ended_at = -math.inf
        #: Held by the one thread that reads from the API server. It guards the fields below.
        self._reading = threading.Lock()
        self._unfinished: _Read | None = None
        self._retry = Retry()
        self._error = ""

    def doubt(self, statement: Statement) -> Doubt | None:
        """Returns why the API server has not confirmed the statement, or None if it has.

        Ask only once the scheduler knows of the taints.
        """
        question = self._question(statement)
        doubt = self._answer(statement, question)
        if doubt is None:
            return None
        seconds = max(question.retry.due_at, self._retry.due_at) - self._clock.monotonic()
        return replace(doubt, seconds=max(_INTERVAL, seconds))

    def _answer(self, statement: Statement, question: _Question) -> Doubt | None:
        if self._clock.monotonic() < question.retry.due_at:
            return question.doubt
        if not self._has_answer(question):
            self._read_if_due()
        if not self._has_answer(question):
            return self._unanswered(question)
        if isinstance(statement, AllClaimsCached):
            question.doubt = self._find_unknown_claim(statement, self._latest)
        else:
            question.doubt = self._compare(statement, self._latest)
        if question.doubt:
            question.retry.fail(self._clock.monotonic())
            self._on_outdated(question.doubt.plural)
        else:
            with self._lock:
                self._questions.pop(statement, None)
        return question.doubt

    def _question(self, statement: Statement) -> _Question:
        now = self._clock.monotonic()
        with self._lock:
            for key, question in list(self._questions.items()):
                if now > question.repeated_at + _QUESTION_AGE:
                    del self._questions[key]
            question = self._questions.setdefault(statement, _Question(now, now))
            question.repeated_at = now
            return question

    def _has_answer(self, question: _Question) -> bool:
        """Returns whether the last read is recent, and began after the question and its backoff."""
        is_recent = self._clock.monotonic() <= self._ended_at + _ANSWER_AGE
        return is_recent and self._latest.begun_at >= max(question.asked_at, question.retry.due_at)

    def _unanswered(self, question: _Question) -> Doubt:
        if self._error:
            return Doubt(f"{_WAITING}: {self._error}")
        is_brief = self._clock.monotonic() < question.asked_at + _BRIEF
        return question.doubt or Doubt(_WAITING, is_brief=is_brief)

    def _read_if_due(self) -> None:
        if not self._reading.acquire(blocking=False):
            return
        try:
            if self._clock.monotonic() >= max(self._retry.due_at, self._ended_at + _INTERVAL):
                self._read()
        except ApiError as error:
            self._error = str(error)
            self._retry.fail(self._clock.monotonic(), error)
            if isinstance(error, ApiExpired):
                self._unfinished = None
        finally:
            self._reading.release()

    def _read(self) -> None:
        """List all claims and then all rules, resuming at a failed page. Raises ApiError."""
        read = self._unfinished or _Read(self._clock.monotonic())
        while read.unread:
            plural = read.unread[0]
            page = self._read_page(plural, read.token)
            if plural == CLAIMS:
                for device, claim in _occupied(page):
                    read.claims.setdefault(device.pool_id, {})[device] = claim
            else:
                read.taints.update(_taints(page))
                read.held.update(_held(page))
            read.token = page["metadata"].get("continue") or ""
            if not read.token:
                read.unread.pop(0)
            self._unfinished = read
            self._retry.reset()
        self._unfinished = None
        self._error = ""
        self._latest = read
        self._ended_at = self._clock.monotonic()

    def _compare(self, drained: Drained, read: _Read) -> Doubt | None:
        """Returns why the read contradicts that the devices are drained, or None if it agrees."""
        if missing := drained.taints - read.taints:
            _, device = min(missing)
            text = f"the API server has no DeviceTaintRule for {device}"
            return Doubt(f"{text}; waiting for the watch of rules to catch up", RULES)
        for pool in sorted({device.pool_id for device in drained.devices}):
            for device, claim in read.claims.get(pool, {}).items():
                if device in drained.devices or self._is_unknown(device):
                    return _missed_claim(claim, device)
        if drained.is_detached and (held := drained.devices & read.held):
            text = f"the API server says that {min(held)} is not detached yet"
            return Doubt(f"{text}; waiting for the watch of rules to catch up", RULES, is_held=True)
        return None

    def _find_unknown_claim(self, statement: AllClaimsCached, read: _Read) -> Doubt | None:
        driver, pool, name = statement.selection
        for pool_id, claims in read.claims.items():
            if driver not in (None, pool_id[0]) or pool not in (None, pool_id[1]):
                continue
            for device, claim in claims.items():
                if name in (None, device.device) and not self._has_claim(claim, device):
                    return _missed_claim(claim, device)
        return None

    def _has_claim(self, claim: str, device: DeviceId) -> bool:
        with self._store.locked() as cluster:
            stored = cluster.find_claim(*claim.split("/"))
        return stored is not None and any(item.device_id == device for item in stored.results)

    def _is_unknown(self, device: DeviceId) -> bool:
        """Returns whether the store has neither a claim nor a slice with the device.

        Such a device can be a new partition of a drained card.
        """
        with self._store.locked() as cluster:
            if cluster.uses({device}):
                return False
            slices = cluster.pool(device.pool_id).slices
        return not any(device.device in item.summary.devices for item in slices)


def _missed_claim(claim: str, device: DeviceId) -> Doubt:
    text = f"the API server says that claim {claim} has {device}"
    return Doubt(f"{text}; waiting for the watch of claims to catch up", CLAIMS)


def _occupied(page: JSON) -> Iterator[tuple[DeviceId, str]]:
    """Yields each allocated device in a page of claims, with its claim. Admin access is ignored.

    This reads the raw JSON, because decoding whole claims would cost several times as much.
    """
    for claim in page["items"]:
        allocation = (claim.get("status") or {}).get("allocation") or {}
        for result in (allocation.get("devices") or {}).get("results") or ():
            if not result.get("adminAccess"):
                device = DeviceId(result["driver"], result["pool"], result["device"])
                yield device, "{namespace}/{name}".format_map(claim["metadata"])


def _taints(page: JSON) -> Iterator[tuple[str, DeviceId]]:
    for rule in page["items"]:
        selector = rule["spec"].get("deviceSelector") or {}
        names_one_device = selector.keys() == set(DeviceId._fields)
        if names_one_device and rule["spec"]["taint"]["effect"] == Effect.NO_SCHEDULE.value:
            yield rule["metadata"]["uid"], DeviceId(**selector)


def _held(page: JSON) -> Iterator[DeviceId]:
    for rule in page["items"]:
        if not rule["metadata"]["name"].startswith(HELD_RULE_PREFIX):
            continue
        if device := held_device(reduced.rule({"apiVersion": page["apiVersion"], **rule})):
            yield device
