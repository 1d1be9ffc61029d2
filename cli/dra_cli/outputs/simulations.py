"""Formats the result of ``dra simulate`` as text or JSON."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from dra_cli.outputs import explanations
from dra_core.allocation.reasons import Code, Finding, cause_of
from dra_core.cluster.snapshot import namespace_of
from dra_core.errors import counted, listed
from dra_core.simulation.outcomes import EqualPods, Outcome, by_equal_pods
from dra_core.simulation.simulation import ROOM_MAX, is_recreated
from dra_core.wire import JSON
from dra_core.workloads import workloads
from dra_core.workloads.replicas import Placed
from dra_core.workloads.tie_breaks import OTHERS

#: How many replicas of a workload, or equal pods, the text lists.
_LISTED: Final = 20


def lines(outcomes: Sequence[Outcome], doubt: Finding | None = None) -> Iterator[str]:
    """Yields each workload's verdict and cause, then what could change them, then the details.

    ``doubt`` applies to every verdict, and is part of its line.
    """
    end = f"; {doubt.text}" if doubt else ""
    if not outcomes:
        yield f"no pod would lose a device{end}"
    for outcome in by_equal_pods(outcomes):
        cause = _cause(outcome) or _why_no_replicas(outcome)
        caveats = outcome.caveats
        if outcome.equal_pods:
            members = [other for other in outcomes if other.equal_pods is outcome.equal_pods]
            verdict = _equal_pods_verdict(members, outcome.equal_pods, cause)
            caveats = _caveats_of(members)
        else:
            verdict = f"{workloads.title(outcome.workload)}{_verdict(outcome, cause)}"
        yield " ".join(f"{verdict}{end}".split())
        rollout = [outcome.rollout] if outcome.rollout and not outcome.hangs else []
        for finding in (*caveats, *rollout):
            yield from explanations.lines(finding, 1)
        if outcome.kept:
            why = "its pod template is unchanged: " if outcome.is_unchanged else ""
            stay = "stays where it is" if outcome.kept == 1 else "stay where they are"
            yield f"  {why}{counted(outcome.kept, 'pod')} {stay}"
        yield from explanations.details(outcome.reasons, 1, said=cause)
        if outcome.workload["kind"] != "Pod":
            for number, placed in enumerate(outcome.placed[:_LISTED], start=1):
                yield f"  replica {number} on {_node_and_devices(placed)}"
            if len(outcome.placed) > _LISTED:
                yield f"  and {len(outcome.placed) - _LISTED} more; -o json lists them"


def _equal_pods_verdict(members: Sequence[Outcome], equal: EqualPods, cause: str) -> str:
    """Returns the one line that stands for all the pods."""
    state = "are equal"
    are_displaced = all(member.displaced for member in members)
    if are_displaced and is_recreated(members[0].workload):
        state = "lose their places, are recreated"
    elif are_displaced:
        state = "lose their places, have no controller, are copied"
    why = f": {cause}" if cause else ""
    return f"pods {listed(equal.names, _LISTED)} {state}, and {equal.losers} would not run{why}"


def _caveats_of(members: Sequence[Outcome]) -> list[Finding]:
    """Returns the caveats of all the pods, except those on chance, which their verdict includes."""
    chance = {tie_breaks.topic for tie_breaks in OTHERS}
    caveats = (caveat for member in members for caveat in member.caveats)
    return list({c.text: c for c in caveats if c.facts.get("topic") not in chance}.values())


def _cause(outcome: Outcome) -> str:
    return "" if outcome.runs else cause_of(outcome.reasons)


def _why_no_replicas(outcome: Outcome) -> str:
    """Says why a DaemonSet wants no pod, which does not count as a failure; or returns ""."""
    if outcome.wanted:
        return ""
    return cause_of(reason for reason in outcome.reasons if reason.code is Code.NO_NODE)


def _skipped(outcome: Outcome) -> str:
    if outcome.reasons[0].code is not Code.REFUSED:
        return "is not simulated"
    return "cannot be updated" if outcome.exists else "would not run"


def _verdict(outcome: Outcome, cause: str) -> str:
    """Returns the text that follows the workload's name on its first line."""
    why = f": {cause}" if cause else ""
    if outcome.is_skipped:
        return f" {_skipped(outcome)}{why}"
    if outcome.hangs:
        return why
    if outcome.workload["kind"] == "Pod":
        return f" {_pod_verdict(outcome)}{why}"
    return _replicas_verdict(outcome, cause)


def _replicas_verdict(outcome: Outcome, cause: str) -> str:
    if outcome.depends_on_luck and outcome.runs:
        return (
            f" may not run; only with luck is there room for {counted(outcome.wanted, 'replica')}"
        )
    if outcome.is_uncertain:
        return " may not run; a replica may get a tainted device, and be evicted"
    running = len(outcome.placed) - outcome.evicted
    text = f": {running} of {counted(outcome.wanted, 'replica')} would run"
    if outcome.room is None:
        return f"{text}; {cause}" if cause else text
    total = outcome.wanted + outcome.room
    capacity = f"at least {total}" if outcome.room == ROOM_MAX else total
    return f"{text}; there is room for {capacity} in all"


def _pod_verdict(outcome: Outcome) -> str:
    text = "would not run"
    if outcome.is_uncertain:
        text = f"may not run; with luck, it runs on {_node_and_devices(outcome.placed[0])}"
    elif outcome.evicted:
        text = f"would not stay on {outcome.placed[0].node}"
    elif outcome.placed:
        text = f"would run on {_node_and_devices(outcome.placed[0])}"
    if not outcome.displaced:
        return text
    if is_recreated(outcome.workload):
        return f"loses its place, is recreated, and {text}"
    return f"loses its place, has no controller; a copy {text}"


def _node_and_devices(placed: Placed) -> str:
    names = []
    for result in placed.devices:
        name = "/".join([result["driver"], result["pool"], result["device"]])
        if consumed := result.get("consumedCapacity"):
            amounts = ", ".join(f"{capacity} {amount}" for capacity, amount in consumed.items())
            name += f" ({amounts})"
        names.append(name)
    return f"{placed.node}: {listed(names, 8)}" if names else placed.node


def to_json(
    outcomes: Sequence[Outcome],
    refused: Sequence[Finding],
    notices: Sequence[str],
    doubt: Finding | None = None,
) -> JSON:
    doubts = [doubt] if doubt else []
    return {
        "workloads": [
            {
                "kind": outcome.workload["kind"],
                "namespace": namespace_of(outcome.workload),
                "name": outcome.workload["metadata"]["name"],
                "displaced": outcome.displaced,
                "replicas": outcome.wanted,
                "fitting": len(outcome.placed),
                "evicted": outcome.evicted,
                "dependsOnLuck": outcome.is_uncertain,
                "unchanged": outcome.is_unchanged,
                "kept": outcome.kept,
                "room": outcome.room,
                "pods": [
                    {
                        "node": placed.node,
                        "claims": [{"name": n, "allocation": a} for n, a in placed.claims.items()],
                    }
                    for placed in outcome.placed
                ],
                "reasons": list(map(explanations.to_json, outcome.reasons)),
                "cause": _cause(outcome) or None,
                "caveats": list(map(explanations.to_json, [*doubts, *outcome.caveats])),
                "rollout": explanations.to_json(outcome.rollout) if outcome.rollout else None,
            }
            for outcome in outcomes
        ],
        "refused": list(map(explanations.to_json, refused)),
        "allClaims": doubt is None,
        "notRead": [*notices, *(item.text for item in doubts)],
    }
