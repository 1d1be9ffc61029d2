"""Verifies suggested changes: "(tried)" means that the whole pod then gets a node and devices."""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from dra_core import wire
from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.allocation.placement.feasible_nodes import COMPARED, SchedulingContext
from dra_core.allocation.reasons import Code, Finding
from dra_core.model.claims import Claim
from dra_core.model.requests import DeviceClaim, DeviceRequest, ExactRequest
from dra_core.wire import JSON

#: In a large cluster, a change is tried on so many promising nodes before it is tried on all.
_SAMPLE: Final = 30
#: How many changes are tried for one pod.
_TRIALS_MAX = 150
#: The limit on device checks in the allocator's search, for each change and node.
_CHECKS_MAX = 50_000


@dataclass(frozen=True, slots=True)
class Edit:
    """A change to the requests of ``claim``, or to the pod's ``spec``.

    ``text`` describes it, and ``where`` names the request, for a list of several changes.
    """

    text: str
    where: str = ""
    claim: Claim | None = None
    devices: Callable[[DeviceClaim], DeviceClaim] | None = None
    #: Takes the pod's ``spec``, and returns the fields to replace.
    spec: Callable[[JSON], JSON] | None = None
    #: Whether it changes how many devices the request asks for.
    sets_count: bool = False
    #: Is appended to ``text`` in messages that do not show ``where``.
    otherwise: str = ""
    #: Whether the pod then gets fewer devices.
    is_sacrifice: bool = False


def request_edit(
    text: str, claim: Claim, name: str, change: Callable[[ExactRequest], ExactRequest]
) -> Edit:
    """Returns an edit that applies ``change`` to one request of the claim.

    ``name`` is ``REQUEST`` or ``REQUEST/SUBREQUEST``.
    """
    main, _, sub = name.partition("/")

    def changed(request: DeviceRequest) -> DeviceRequest:
        if request.name != main:
            return request
        if request.exactly and not sub:
            return replace(request, exactly=change(request.exactly))
        options = (change(o) if o.name == sub else o for o in request.first_available)
        return replace(request, first_available=tuple(options))

    def apply(devices: DeviceClaim) -> DeviceClaim:
        return replace(devices, requests=tuple(map(changed, devices.requests)))

    return Edit(text, f"request {name} of claim {claim.metadata.name}", claim, apply)


def with_devices(claim: Claim, devices: DeviceClaim) -> Claim:
    return replace(claim, spec=replace(claim.spec, devices=devices))


class Trials:
    """Tries changes on a pod with these unallocated claims.

    If the pod is ``blocked`` by something else, such as a missing claim, no change helps.
    ``knows_slices`` is False if the objects come from files that have no ResourceSlice.
    """

    def __init__(
        self,
        claims: Sequence[Claim],
        context: SchedulingContext,
        *,
        blocked: bool = False,
        knows_slices: bool = True,
    ) -> None:
        self.claims = claims
        self.context = context
        self._trials_left = 0 if blocked else _TRIALS_MAX
        #: By node, how many fitting devices :meth:`note` has seen there.
        self._promising: Counter[str] = Counter()
        #: Whether a change has been found with which the pod fits.
        self.succeeded = False
        self.knows_slices = knows_slices
        #: For each request that does not fit: edits with which it would, ignoring other requests.
        #: The key is the name of the claim and that of the request.
        self.partial: dict[tuple[str, str], Sequence[Edit]] = {}

    def nodes(self, devices: Iterable[PublishedDevice]) -> Iterator[JSON]:
        """Yields each node on which the pod could use one of the devices."""
        seen = set()
        for published in devices:
            for node in self.context.nodes_for(published):
                name = node["metadata"]["name"]
                if name not in seen:
                    seen.add(name)
                    yield node

    def note(self, fitting: Iterable[PublishedDevice]) -> None:
        """Remembers the nodes of these devices as those on which to try changes first."""
        self._promising.update(filter(None, (item.node_selection[0] for item in fitting)))

    def changed(self, edits: Sequence[Edit]) -> tuple[list[Claim], SchedulingContext]:
        """Returns the pod's claims and scheduling context after the edits."""
        claims = list(self.claims)
        pod = self.context.pod
        for edit in edits:
            if edit.spec and pod:
                pod = {**pod, "spec": pod["spec"] | edit.spec(pod["spec"])}
            for number, claim in enumerate(self.claims):
                if edit.devices and claim is edit.claim:
                    claims[number] = with_devices(claim, edit.devices(claims[number].spec.devices))
        if pod is None or pod is self.context.pod:
            return claims, self.context
        return claims, self.context.with_pod(pod)

    def fits(self, edits: Sequence[Edit], near: Iterable[JSON] = ()) -> bool:
        """Returns whether the whole pod fits after the edits. ``near`` has promising nodes."""
        if self._trials_left <= 0:
            return False
        self._trials_left -= 1
        claims, context = self.changed(edits)
        if self.context.admits and context.pod and not self.context.admits(context.pod, claims):
            return False
        if len(context.nodes) > COMPARED:
            names = [node["metadata"]["name"] for node in itertools.islice(near, _SAMPLE)]
            names += [name for name, _ in self._promising.most_common(_SAMPLE)]
            names += itertools.islice(context.nodes, 3)
            sample = [context.nodes[name] for name in dict.fromkeys(names) if name in context.nodes]
            if not context.find_node(claims, sample, whole=True, limit=_CHECKS_MAX).node:
                return False
        result = context.place(claims, _CHECKS_MAX)
        if not result.complete:  # a search that reaches its limit is expensive
            self._trials_left -= _TRIALS_MAX // 5
        return bool(result.node)

    def tried(self, edits: Sequence[Edit], near: Iterable[JSON] = ()) -> tuple[Finding, ...]:
        """Returns a finding that suggests the edits if the pod then fits, and otherwise nothing."""
        return (self.finding(edits),) if self.fits(edits, near) else ()

    def largest(self, edit: Callable[[int], Edit], most: int, base: Sequence[Edit] = ()) -> int:
        """Returns the largest number up to ``most`` with whose ``edit`` the pod fits, or 0.

        ``base`` are further edits for each trial. To save trials, it tries ``most`` first, then 1,
        and only then bisects.
        """
        low = 0
        high = most
        number = most
        while low < high:
            if self.fits([*base, edit(number)]):
                low = number
            else:
                high = number - 1
            number = (low + high + 1) // 2 if low else 1
        return low

    def finding(self, edits: Sequence[Edit]) -> Finding:
        """Describes edits with which the pod fits."""
        self.succeeded = True
        claims, context = self.changed(edits)
        has_several_targets = len({edit.where for edit in edits}) > 1
        texts = []
        for edit in edits:
            suffix = f" in {edit.where}" if has_several_targets and edit.where else edit.otherwise
            texts.append(edit.text + suffix)
        text = f"would fit {' and '.join(texts)} (tried)"
        changed_claims = {
            new.metadata.name: wire.write(new)["spec"]["devices"]
            for new, old in zip(claims, self.claims, strict=True)
            if new is not old
        }
        spec = _difference(self.context.pod, context.pod)
        is_sacrifice = any(edit.is_sacrifice for edit in edits)
        if len(changed_claims) == 1 and not spec:
            ((name, devices),) = changed_claims.items()
            return Finding(
                Code.CHANGE, text, {"claim": name, "devices": devices}, is_sacrifice=is_sacrifice
            )
        return Finding(
            Code.POD_CHANGE,
            text,
            {"claims": changed_claims, "spec": spec},
            is_sacrifice=is_sacrifice,
        )


def _difference(old: JSON | None, new: JSON | None) -> JSON:
    """Returns the changed fields of ``spec``; of containers, only names and resources."""
    if old is None or new is None:
        return {}
    changed = {name: value for name, value in new["spec"].items() if old["spec"].get(name) != value}
    for name in changed.keys() & {"containers", "initContainers"}:
        changed[name] = [
            {"name": c["name"], "resources": c.get("resources") or {}} for c in changed[name]
        ]
    return changed
