"""Searches one node for a combination of devices that satisfies all claims of a pod."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from dra_core.allocation.counters import counter_shortage, incompatible
from dra_core.allocation.devices import Devices, PublishedDevice, PublishedPool
from dra_core.allocation.reasons import SelectorFailed, Unschedulable
from dra_core.allocation.requests import Option, options
from dra_core.cel import CelError
from dra_core.errors import InvalidValue
from dra_core.model.claims import DEVICES_MAX, Claim
from dra_core.model.devices import AttributeValue
from dra_core.model.requests import DeviceClass, DeviceConstraint

#: The search ends after so many steps, so that it does not delay other pods for long.
_STEPS_MAX: Final = 20_000

Choice = tuple[Option, PublishedDevice]


class SearchStopped(Unschedulable):
    """Raised if the search for devices gives up at its limit. Fitting devices may still exist."""


def search(
    claims: Sequence[Claim],
    classes: Mapping[str, DeviceClass],
    pools: Sequence[PublishedPool],
    devices: Devices,
) -> list[Choice]:
    """Chooses devices for all claims of a pod from the pools of one node.

    Raises Unschedulable if the claims do not fit on this node. Raises SelectorFailed if a CEL
    expression fails, which also rules out all other nodes.
    """
    wanted = []
    for claim in claims:
        for request in claim.spec.devices.requests:
            try:
                alternatives = options(claim, request, classes, devices.gates_off)
                wanted.append(_with_devices(alternatives, pools, devices))
            except Unschedulable as error:
                raise Unschedulable(
                    f"claim {claim.metadata.name}: {error}", error.devices
                ) from error
            except CelError as error:
                raise _failed(claim, request.name, error) from error
            except InvalidValue as error:
                place = f"claim {claim.metadata.name}: request {request.name}"
                raise Unschedulable(f"{place}: {error}") from error
    attempt = _Search(wanted, devices)
    try:
        found = not _too_few(wanted) and attempt.satisfy(0)
    except CelError as error:
        raise SelectorFailed(str(error)) from error
    if found:
        return attempt.chosen
    if attempt.steps > _STEPS_MAX:
        raise SearchStopped(f"no combination of devices found in {_STEPS_MAX} attempts")
    raise Unschedulable(
        "no devices satisfy all requests and constraints of the pod's claims together"
    )


def _failed(claim: Claim, request: str, error: CelError) -> SelectorFailed:
    return SelectorFailed(f"claim {claim.metadata.name}: request {request}: {error}")


def _with_devices(
    found: list[Option], pools: Iterable[PublishedPool], devices: Devices
) -> list[Option]:
    problems = [f"pool {pool.id[1]} {pool.problems[0]}" for pool in pools if pool.problems]
    published = [device for pool in pools if not pool.problems for device in pool.devices]
    for option in found:
        option.find_devices(published, devices)
    if problems and any(option.needs_all for option in found):
        raise Unschedulable(f"a request has allocationMode All, but {problems[0]}")
    if any(option.count or option.failing for option in found):
        return found
    reasons: Counter[str] = Counter()
    for option in found:
        reasons |= option.reasons + Counter(free=len(option.devices))
    needs = " or ".join(map(str, found))
    raise Unschedulable("; ".join([f"request {needs}", *problems]), reasons)


def _too_few(wanted: Sequence[Sequence[Option]]) -> bool:
    """Returns whether the node has fewer devices than the requests need in total.

    This quick check saves a long search. It ignores requests that can share a device. It returns
    False if a CEL expression may fail, because only the search can find and report that error.
    """
    needed, devices = 0, set[int]()
    for alternatives in wanted:
        if any(option.failing or option.request.derived_attributes for option in alternatives):
            return False
        possible = [option for option in alternatives if option.count]
        found = [device for option in possible for device in option.devices]
        shared = any(device.device.allow_multiple_allocations for device in found)
        if not shared and not any(option.request.admin_access for option in possible):
            needed += min(option.count for option in possible)
            devices.update(map(id, found))
    return needed > len(devices)


class _Search:
    def __init__(self, wanted: Sequence[Sequence[Option]], devices: Devices) -> None:
        self._wanted = wanted
        self._devices = devices
        self.chosen: list[Choice] = []
        self.steps = 0

    def satisfy(self, index: int) -> bool:
        if index == len(self._wanted):
            return True
        return any(self._satisfy(index, option) for option in self._wanted[index])

    def _satisfy(self, index: int, option: Option) -> bool:
        if option.count:
            return self._choose(index, option, 0, option.count)
        if option.needs_all:
            self._check_constraints(option)
        for error in option.failing.values():
            raise _failed(option.claim, option.name, error)
        return False

    def _check_constraints(self, option: Option) -> None:
        """Raises Unschedulable if a device for ``allocationMode: All`` violates a constraint.

        Like kube-scheduler, stops checking at the first unavailable device. After a violation, the
        remaining alternatives in ``firstAvailable`` are not tried.
        """
        before = len(self.chosen)
        known = sum(other.claim is option.claim for other, _ in self.chosen)
        if known + len(option.devices) + option.unavailable <= DEVICES_MAX:
            for device in option.devices[: option.reachable]:
                if not self._can_add(option, device):
                    break
                self.chosen.append((option, device))
        del self.chosen[before:]

    def _choose(self, index: int, option: Option, start: int, missing: int) -> bool:
        if not missing:
            return self.satisfy(index + 1)
        for place in range(start, len(option.devices) - missing + 1):
            self.steps += 1
            if self.steps > _STEPS_MAX:
                return False
            device = option.devices[place]
            if device.id in option.failing and not self._is_taken(option, device):
                raise _failed(option.claim, option.name, option.failing[device.id])
            if self._can_add(option, device):
                self.chosen.append((option, device))
                if self._choose(index, option, place + 1, missing - 1):
                    return True
                self.chosen.pop()
        return False

    def _can_add(self, option: Option, device: PublishedDevice) -> bool:
        """Returns whether the device can be allocated together with the devices chosen so far.

        With ``allocationMode: All``, raises Unschedulable if the device violates a constraint.
        """
        same_claim = [choice for choice in self.chosen if choice[0].claim is option.claim]
        if len(same_claim) >= DEVICES_MAX:
            return False
        if self._is_taken(option, device) or not self._has_counters(device):
            return False
        fits = self._has_capacity(option, device)
        if not fits and not option.needs_all:
            return False
        together = [*same_claim, (option, device)]
        if all(_holds(item, together) for item in option.claim.spec.devices.constraints):
            return fits
        if option.needs_all:
            raise Unschedulable(
                f"request {option.name} needs all matching devices, but one violates a constraint"
            )
        return False

    def _is_taken(self, option: Option, device: PublishedDevice) -> bool:
        """Returns whether the device cannot be shared and was already chosen in this search.

        A request with admin access can still get a device that was chosen for another claim.
        """
        users = [user for user, other in self.chosen if other is device]
        if option.request.admin_access:
            users = [user for user in users if user.claim is option.claim]
        return bool(users) and not device.device.allow_multiple_allocations

    def _has_capacity(self, option: Option, device: PublishedDevice) -> bool:
        users = [user for user, other in self.chosen if other is device]
        if not users or not device.device.allow_multiple_allocations:
            return True
        consumed = Counter(self._devices.consumed(device.id))
        for user in (*users, option):
            consumed.update({n: amount.nanos for n, amount in user.consumption(device).items()})
        return all(consumed[n] <= total.value.nanos for n, total in device.device.capacity.items())

    def _has_counters(self, device: PublishedDevice) -> bool:
        """Returns whether enough shared counters are left. A shared device consumes them once."""
        if not device.counters or self._devices.has_shares(device):
            return True
        pool = device.id[:2]
        chosen = {
            id(other): other
            for _, other in self.chosen
            if other.id[:2] == pool and other.counters and not self._devices.has_shares(other)
        }
        if device.device.allow_multiple_allocations and id(device) in chosen:
            return True
        others = [other.device for other in chosen.values()]
        if incompatible(device.device, [*self._devices.consumers(pool), *others]):
            return False
        taken = [other.counters for other in chosen.values()]
        return counter_shortage(device.counters, self._devices.counters_left(pool), taken) is None


def _holds(constraint: DeviceConstraint, choices: Sequence[Choice]) -> bool:
    """Returns whether the devices satisfy ``matchAttribute`` or ``distinctAttribute``.

    Two lists match if they have a common item. A device without the attribute violates the
    constraint.
    """
    attribute = constraint.match_attribute or constraint.distinct_attribute or ""
    concerned = [choice for choice in choices if choice[0].is_in(constraint.requests)]
    values = [_items(option.derived.find(attribute, d.candidate)) for option, d in concerned]
    if constraint.match_attribute:
        return not values or bool(frozenset.intersection(*values))
    return all(values) and len(frozenset().union(*values)) == sum(map(len, values))


def _items(value: AttributeValue | None) -> frozenset[tuple[type, object]]:
    """Converts an attribute to a set of (type, value) pairs, so that 1 and True are not equal."""
    if value is None:
        return frozenset()
    found = value if isinstance(value, tuple) else (value,)
    return frozenset((type(item), item) for item in found)
