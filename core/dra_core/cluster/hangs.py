"""Explains updates that come to a stop, and recognises them in a cluster."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from dataclasses import replace

from dra_core.allocation.explaining.supply import TAKEN
from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster import admission, circumstances, revisions, rivals, stateful_sets, workloads
from dra_core.cluster.evictions import evict
from dra_core.cluster.progress import explain_new_pod
from dra_core.cluster.replicas import Placed
from dra_core.cluster.revisions import RECREATE, STRATEGY, Strategy, is_available
from dra_core.cluster.rollouts import Progress, Rollout
from dra_core.cluster.snapshot import ClusterSnapshot, key_of, namespace_of
from dra_core.errors import counted, listed
from dra_core.wire import JSON
from dra_core.wire.pods import is_deleting, node_of


def explain_hang(rollout: Rollout, stuck: Progress, *, is_planned: bool) -> Finding:
    """For an update that keeps old pods, although all new ones would fit without them."""
    names = ["/".join(key_of(pod)) for pod in stuck.old]
    updated = len(rollout.done) + len(stuck.placed)
    summary = (
        f"its update {'would hang' if is_planned else 'hangs'}: new pods wait for the "
        f"{_awaited(rollout)} of old pods, which stay until the new ones run"
    )
    text = (
        f"with {rollout.strategy}, it stops at {updated} of {counted(rollout.wanted, 'new pod')} "
        f"and keeps {'pods' if names[1:] else 'pod'} {listed(names)}"
    )
    facts = rollout.facts(finishes=False) | {"updated": updated, "oldPods": names}
    return Finding(Code.ROLLOUT_HANGS, text, facts, tuple(_fixes(rollout)), summary)


def _awaited(rollout: Rollout) -> str:
    with rollout.cluster.trial():
        stuck = rollout.play(rollout.strategy)
        nodes = sorted(filter(None, set(map(node_of, stuck.old)))) if rollout.is_per_node else []
        found = set(circumstances.codes(explain_new_pod(rollout.pod, rollout.cluster, nodes)))
    if Code.QUOTA in found:
        return "quota"
    return "places" if found.isdisjoint({*TAKEN, Code.DEVICE_PLUGIN}) else "devices"


def _other_strategies(rollout: Rollout) -> Iterator[tuple[Strategy, str, JSON]]:
    """Yields strategies that remove more pods first, each with its description and its patch."""
    if rollout.is_per_node:
        change = {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}
        yield Strategy("RollingUpdate", 0, 1), "maxSurge: 0 and maxUnavailable: 1", change
        return
    for more in (1, 2, 4, 8):
        number = rollout.strategy.unavailable + more
        if number <= rollout.wanted:
            change = {"rollingUpdate": {"maxUnavailable": number}}
            yield replace(rollout.strategy, unavailable=number), f"maxUnavailable: {number}", change
    yield RECREATE, "type: Recreate", {"type": "Recreate", "rollingUpdate": None}


def _fixes(rollout: Rollout) -> list[Finding]:
    """Returns the mildest strategy of each type that finishes. Pods that gain by it come first."""
    fixes: dict[str, Finding] = {}
    gaining: list[Placed] = []
    blocking: list[Placed] = []
    for strategy, what, change in _other_strategies(rollout):
        if strategy.type in fixes:
            continue
        end = rollout.tried(strategy)
        if end.finishes:
            fixes[strategy.type] = _fix(rollout.workload, what, change)
            gaining = gaining or end.winners
        else:
            blocking = end.winners or blocking
    if gaining:
        return [rivals.finding(gaining), *fixes.values()]
    if blocking and not fixes:
        consequence = (
            ", so another strategy would cost running replicas; first add devices, remove the "
            "pods that wait, or give this workload a higher priority"
        )
        return [rivals.finding(blocking, consequence)]
    return list(fixes.values())


def _fix(workload: JSON, what: str, change: JSON) -> Finding:
    field = STRATEGY[workload["kind"]]
    patch = {"spec": {field: change}}
    if change["rollingUpdate"]:
        field += ".rollingUpdate"
    command = (
        f"kubectl -n {namespace_of(workload)} patch {workload['kind'].lower()} "
        f"{workload['metadata']['name']} -p '{json.dumps(patch, separators=(',', ':'))}'"
    )
    text = f"would finish with {what} in spec.{field} (tried)"
    return Finding(Code.STRATEGY_CHANGE, text, {"patch": patch, "command": command})


def hanging(workload: JSON, cluster: ClusterSnapshot) -> Finding | None:
    """Recognises an update under way that can go no further while its old pods stay."""
    if workload["kind"] not in revisions.UPDATED or revisions.why_held(workload):
        return None
    pods = workloads.pods_of(workload, cluster)
    if any(map(is_deleting, pods)):
        return None
    if workload["kind"] == "StatefulSet":
        return stateful_sets.hanging(workload, pods, cluster)
    old = revisions.outdated(workload, pods, cluster)
    old_names = set(map(key_of, old))
    new = [pod for pod in pods if key_of(pod) not in old_names]
    done = list(filter(node_of, new))
    if not old or not all(map(is_available, done)):
        return None
    pod = admission.admit(workloads.new_pod(workload), cluster).pod
    with cluster.trial():
        evict((other for other in new if not node_of(other)), cluster, for_good=True)
        rivals.schedule(cluster, ahead_of=pod, without=old)
        rollout = Rollout(workload, pod, workloads.wanted(workload, cluster), old, done, cluster)
        stuck = rollout.tried(rollout.strategy)
        if stuck.placed or len(stuck.old) < len(old) or not rollout.fits_alone():
            return None
        return explain_hang(rollout, stuck, is_planned=False)


def hanging_among(pods: Iterable[JSON], cluster: ClusterSnapshot) -> Iterator[tuple[JSON, Finding]]:
    """Yields each workload of these pods whose update hangs. Those that are unknown are guessed."""
    for (kind, namespace, name), pod in workloads.in_update(pods, cluster).items():
        workload = cluster.find(kind, namespace, name) or _guessed(kind, name, pod, cluster)
        if found := hanging(workload, cluster):
            yield workload, found


def _guessed(kind: str, name: str, pod: JSON, cluster: ClusterSnapshot) -> JSON:
    """A workload that wants the pods on nodes that it has, and may have one more for an update."""
    workload: JSON = {"kind": kind, "metadata": {"name": name, "namespace": namespace_of(pod)}}
    own = workloads.pods_of(workload | {"spec": {}}, cluster)
    spec = {
        "replicas": sum(bool(node_of(other)) for other in own),
        "template": {"metadata": pod["metadata"], "spec": pod["spec"]},
        STRATEGY[kind]: {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}},
    }
    return workload | {"spec": spec}
