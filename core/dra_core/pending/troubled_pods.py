"""Sums up what is wrong with those pods of a workload that are past waiting for devices."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster import terminating
from dra_core.cluster.snapshot import ClusterSnapshot, key_of
from dra_core.errors import InvalidValue, counted
from dra_core.pending import troubles
from dra_core.pending.progress import explain_pod
from dra_core.wire import JSON
from dra_core.wire.pods import node_of
from dra_core.workloads import workloads

#: So many pods are explained. The others are counted.
_EXPLAINED: Final = 3
#: Each completes "2 pods with …".
_KINDS: Final = {
    Code.UNPREPARE_FAILED: "a failed unprepare",
    Code.DEVICE_UNHEALTHY: "an unhealthy device",
    Code.DRAIN_DEADLINE: "a drain's deadline",
    Code.TOLERATION_ENDS: "a toleration that ends",
    Code.POD_DELETED: "an overdue termination",
    Code.INVALID_REQUEST: "an invalid object",
}

#: The pods with each kind of trouble. A pod can have several.
Troubled = Mapping[Code, Sequence[JSON]]


def find(pods: Iterable[JSON], cluster: ClusterSnapshot) -> Troubled:
    troubled: dict[Code, list[JSON]] = {code: [] for code in _KINDS}
    for pod in pods:
        if node_of(pod) and not workloads.is_held_up(pod):
            for code in _codes(pod, cluster):
                troubled[code].append(pod)
    return {code: members for code, members in troubled.items() if members}


def _codes(pod: JSON, cluster: ClusterSnapshot) -> set[Code]:
    try:
        codes = {item.code for item in troubles.of_pod(pod, cluster)}
    except InvalidValue:
        return {Code.INVALID_REQUEST}
    if not codes and terminating.is_overdue(pod, cluster):
        return {Code.POD_DELETED}
    return codes


def summary(troubled: Troubled) -> str:
    """Returns the end of the workload's first line, or ""."""
    counts = (f"{counted(len(pods), 'pod')} with {_KINDS[code]}" for code, pods in troubled.items())
    return f"; it has {', and '.join(counts)}" if troubled else ""


def explain(troubled: Troubled, cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Explains a few pods, taking turns among the kinds of trouble, and counts the others."""
    turns = itertools.chain.from_iterable(itertools.zip_longest(*troubled.values()))
    by_name = {"/".join(key_of(pod)): pod for pod in turns if pod}
    names = list(by_name)
    for name in names[:_EXPLAINED]:
        try:
            yield explain_pod(by_name[name], cluster)
        except InvalidValue as error:
            text = f"pod {name} cannot be explained: {error}"
            yield Finding(Code.INVALID_REQUEST, text, {"pod": name})
    if others := names[_EXPLAINED:]:
        text = f"and {counted(len(others), 'more pod')}; -o json lists them"
        yield Finding(Code.PODS, text, {"pods": others})
