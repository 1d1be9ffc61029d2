"""Formats the result of ``dra simulate`` as text or JSON."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from dra_cli.outputs import explanations
from dra_core.cluster import workloads
from dra_core.cluster.simulation import ROOM_MAX, Outcome, Placed, is_recreated
from dra_core.cluster.snapshot import namespace_of
from dra_core.errors import counted, listed
from dra_core.wire import JSON

#: How many replicas of a workload the text lists.
_LISTED: Final = 20


def lines(outcomes: Sequence[Outcome]) -> Iterator[str]:
    for outcome in outcomes:
        yield f"{workloads.title(outcome.workload)}{_verdict(outcome)}"
        if outcome.workload["kind"] != "Pod":
            for number, placed in enumerate(outcome.placed[:_LISTED], start=1):
                yield f"  replica {number} on {_place(placed)}"
            if len(outcome.placed) > _LISTED:
                yield f"  and {len(outcome.placed) - _LISTED} more; -o json lists them"
            if not outcome.fits:
                yield f"  replica {len(outcome.placed) + 1} would not run:"
        depth = 1 if outcome.workload["kind"] == "Pod" or outcome.fits else 2
        for reason in outcome.reasons:
            yield from explanations.lines(reason, depth)


def _verdict(outcome: Outcome) -> str:
    if outcome.workload["kind"] == "Pod":
        text = f"would run on {_place(outcome.placed[0])}" if outcome.placed else "would not run"
        if not outcome.displaced:
            return f" {text}"
        again = (
            "is recreated, and" if is_recreated(outcome.workload) else "has no controller; a copy"
        )
        return f" loses its place, {again} {text}"
    text = f": {len(outcome.placed)} of {counted(outcome.wanted, 'replica')} would run"
    if outcome.room is None:
        return text
    total = outcome.wanted + outcome.room
    most = f"at least {total}" if outcome.room == ROOM_MAX else total
    return f"{text}; there is room for {most} in all"


def _devices(allocation: JSON) -> list[JSON]:
    return list((allocation.get("devices") or {}).get("results") or [])


def _place(placed: Placed) -> str:
    names = [
        "/".join([result["driver"], result["pool"], result["device"]])
        + (f" ({', '.join(f'{n} {a}' for n, a in amounts.items())})" if amounts else "")
        for allocation in placed.claims.values()
        for result in _devices(allocation)
        for amounts in [result.get("consumedCapacity")]
    ]
    return f"{placed.node}: {listed(names, 8)}" if names else placed.node


def to_json(outcomes: Sequence[Outcome]) -> JSON:
    return {
        "fits": all(outcome.fits for outcome in outcomes),
        "workloads": [
            {
                "kind": outcome.workload["kind"],
                "namespace": namespace_of(outcome.workload),
                "name": outcome.workload["metadata"]["name"],
                "displaced": outcome.displaced,
                "replicas": outcome.wanted,
                "fitting": len(outcome.placed),
                "room": outcome.room,
                "pods": [
                    {
                        "node": placed.node,
                        "claims": [{"name": n, "allocation": a} for n, a in placed.claims.items()],
                    }
                    for placed in outcome.placed
                ],
                "reasons": list(map(explanations.to_json, outcome.reasons)),
            }
            for outcome in outcomes
        ],
    }
