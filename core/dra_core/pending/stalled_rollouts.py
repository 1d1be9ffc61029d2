"""Recognises rolling updates that are stuck, and suggests a strategy that lets them finish."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator

from dra_core.allocation.explaining.shortages import TAKEN
from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster.snapshot import ClusterSnapshot, key_of, namespace_of
from dra_core.errors import counted, listed
from dra_core.pending import other_factors, partial_view
from dra_core.pending.progress import explain_new_pod
from dra_core.wire import JSON
from dra_core.wire.pods import is_deleting, node_of
from dra_core.workloads import admission, competing_pods, revisions, stateful_sets, workloads
from dra_core.workloads.evictions import evict
from dra_core.workloads.replicas import Placed
from dra_core.workloads.revisions import STRATEGY, Strategy, is_available
from dra_core.workloads.rollouts import Progress, Rollout


def explain_hang(rollout: Rollout, stuck: Progress, *, is_planned: bool) -> Finding:
    """Explains an update for which :meth:`Rollout.hangs` is true, and suggests a fix.

    ``stuck`` is where it stops. ``is_planned`` means that it has not been applied yet.
    """
    names = ["/".join(key_of(pod)) for pod in stuck.old]
    updated = rollout.updated(stuck)
    at_best = rollout.at_best()
    if rollout.is_per_node and not rollout.strategy.surge:
        why = "pending pods use up maxUnavailable, so no further old pod is replaced"
    else:
        why = (
            f"new pods wait for the {_awaited(rollout)} of old pods, which stay until the new "
            "ones run"
        )
    summary = f"its update {'would hang' if is_planned else 'hangs'}: {why}"
    if at_best < rollout.wanted:
        bound = "only" if rollout.cluster.has_all_claims else "at most"
        summary += f"; there is room for {bound} {counted(at_best, 'new pod')}"
    text = (
        f"with {rollout.strategy}, it stops at {updated} of {counted(rollout.wanted, 'new pod')} "
        f"and keeps {'pods' if names[1:] else 'pod'} {listed(names)}"
    )
    facts = rollout.facts(finishes=False) | {"updated": updated, "oldPods": names}
    fixes = _fixes(rollout, stuck, at_best)
    return Finding(Code.ROLLOUT_HANGS, text, facts, tuple(fixes), summary)


def _awaited(rollout: Rollout) -> str:
    """Returns what the new pods need from the old ones: "quota", "devices" or "places".

    "places" stands for anything else that keeps a pod off a node, such as cpu or anti-affinity.
    """
    with rollout.cluster.trial():
        stuck = rollout.play(rollout.strategy)
        nodes = sorted(filter(None, set(map(node_of, stuck.old)))) if rollout.is_per_node else []
        codes = set(other_factors.codes(explain_new_pod(rollout.pod, rollout.cluster, nodes)))
    if Code.QUOTA in codes:
        return "quota"
    return "places" if codes.isdisjoint({*TAKEN, Code.DEVICE_PLUGIN}) else "devices"


def _other_strategies(rollout: Rollout, at_best: int) -> Iterator[Strategy]:
    """Yields strategies with a higher ``maxUnavailable``, the lowest value first.

    ``at_best`` is the number of new pods for which there is room. Recreate is not suggested:
    server-side apply cannot change a running Deployment to it.
    """
    # maxUnavailable must exceed its current value, and the number of replicas that find no room.
    too_few = max(rollout.strategy.unavailable, rollout.wanted - at_best)
    numbers = {min(too_few + more, rollout.wanted) for more in (1, 2, 4, 8, rollout.wanted)}
    surge = 0 if rollout.is_per_node else rollout.strategy.surge
    for number in sorted(numbers):
        yield Strategy("RollingUpdate", surge, number)


def _fixes(rollout: Rollout, stuck: Progress, at_best: int) -> list[Finding]:
    """Suggests the mildest strategy that replaces all old pods, or says why there is none.

    If waiting pods would take what the old pods free, a finding about them comes first. The
    result is empty if no strategy helps and no reason is known.
    """
    if at_best < min(rollout.running(stuck), rollout.wanted):
        text = "another strategy would cost running replicas; first make room, or request less"
        return [Finding(Code.ADVICE, text)]
    competitors: list[Placed] = []
    for strategy in _other_strategies(rollout, at_best):
        outcome = rollout.tried(strategy)
        if not outcome.old and rollout.updated(outcome) >= at_best:
            fix = _strategy_change(rollout, strategy, outcome)
            return [competing_pods.finding(outcome.winners), fix] if outcome.winners else [fix]
        competitors = outcome.winners or competitors
    if not competitors:
        return []
    consequence = (
        ", so another strategy would cost running replicas; first add devices, remove the "
        "pods that wait, or give this workload a higher priority"
    )
    return [competing_pods.finding(competitors, consequence)]


def _strategy_change(rollout: Rollout, strategy: Strategy, end: Progress) -> Finding:
    """Describes a change of strategy, with the ``kubectl patch`` command that makes it."""
    workload = rollout.workload
    limits = {"maxUnavailable": strategy.unavailable}
    if strategy.surge != rollout.strategy.surge:
        limits = {"maxSurge": strategy.surge} | limits
    field = STRATEGY[workload["kind"]]
    patch = {"spec": {field: {"rollingUpdate": limits}}}
    command = (
        f"kubectl -n {namespace_of(workload)} patch {workload['kind'].lower()} "
        f"{workload['metadata']['name']} -p '{json.dumps(patch, separators=(',', ':'))}'"
    )
    updated = rollout.updated(end)
    result = "would finish"
    if not end.finishes:
        result = f"{updated} of {rollout.wanted} replicas would be updated"
    settings = " and ".join(f"{name}: {number}" for name, number in limits.items())
    text = f"{result} with {settings} in spec.{field}.rollingUpdate (tried)"
    facts = {"patch": patch, "command": command, "updated": updated}
    return Finding(Code.STRATEGY_CHANGE, text, facts)


def hanging(workload: JSON, cluster: ClusterSnapshot) -> Finding | None:
    """Recognises an update under way that can go no further while its old pods stay."""
    if workload["kind"] not in revisions.UPDATED or revisions.why_held(workload):
        return None
    pods = workloads.pods_of(workload, cluster)
    # The update may still move on while a pod is terminating.
    if any(map(is_deleting, pods)) or partial_view.lacks_devices(cluster):
        return None
    if workload["kind"] == "StatefulSet":
        return stateful_sets.hanging(workload, pods, cluster)
    old = revisions.outdated(workload, pods, cluster)
    old_names = set(map(key_of, old))
    new = [pod for pod in pods if key_of(pod) not in old_names]
    scheduled_new = list(filter(node_of, new))
    if not old or not all(map(is_available, scheduled_new)):
        return None  # nothing is left to replace, or the update waits for a new pod to get ready
    pod = admission.admit(workloads.new_pod(workload), cluster).pod
    with cluster.trial():
        # Replay the update from here. The simulation creates the pending new pods again.
        evict((other for other in new if not node_of(other)), cluster, for_good=True)
        competing_pods.schedule(cluster, ahead_of=pod, without=old)
        rollout = Rollout(
            workload, pod, workloads.wanted(workload, cluster), old, scheduled_new, cluster
        )
        stuck = rollout.tried(rollout.strategy)
        # An update that can still place or remove a pod does not hang yet.
        if stuck.placed or len(stuck.old) < len(old) or not rollout.hangs(stuck):
            return None
        return explain_hang(rollout, stuck, is_planned=False)


def hanging_among(pods: Iterable[JSON], cluster: ClusterSnapshot) -> Iterator[tuple[JSON, Finding]]:
    """Yields each workload of these pods whose update hangs, with the explanation.

    A workload that was not read is reconstructed from its pods.
    """
    for (kind, namespace, name), pod in workloads.in_update(pods, cluster).items():
        workload = cluster.find(kind, namespace, name) or _guess_workload(kind, name, pod, cluster)
        if hang := hanging(workload, cluster):
            yield workload, hang


def _guess_workload(kind: str, name: str, pod: JSON, cluster: ClusterSnapshot) -> JSON:
    """Reconstructs a workload from its pods. Pending new pods are taken to be its surge."""
    workload: JSON = {"kind": kind, "metadata": {"name": name, "namespace": namespace_of(pod)}}
    pods = workloads.pods_of(workload | {"spec": {}}, cluster)
    newest = revisions.revision(pod)
    wanted = [other for other in pods if node_of(other) or revisions.revision(other) != newest]
    spec = {
        "replicas": len(wanted),
        "template": {"metadata": pod["metadata"], "spec": pod["spec"]},
        STRATEGY[kind]: {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}},
    }
    return workload | {"spec": spec}
