"""Promises no pod a device if an equal pod gets none.

A simulation places pods in one order, and tries a few others. But the scheduler can take equal pods
in any order, so whatever happens to one of them can happen to each.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from typing import Final

from dra_core.allocation.placement.inter_pod_rules import labels_of, selected_keys
from dra_core.cluster.snapshot import ClusterSnapshot, key_of, namespace_of
from dra_core.pending import not_modelled
from dra_core.simulation.outcomes import EqualPods, Outcome, Wanted
from dra_core.wire.pods import claim_names
from dra_core.workloads import admission, workloads
from dra_core.workloads.pod_claims import PodClaims, pod_claims
from dra_core.workloads.tie_breaks import REVERSED

#: The kinds whose pods are all alike. Those of others have their own nodes, volumes or roles.
_KINDS: Final = ("Pod", "Deployment", "ReplicaSet", "Job", "CronJob")
#: Fields of a reduced pod that only name other objects. Volumes and claims count by their effect.
_NAMING_FIELDS: Final = ("serviceAccountName", "volumes", "resourceClaims")


def groups(items: Sequence[Wanted], cluster: ClusterSnapshot) -> list[list[int]]:
    """Returns the positions of the items whose pods are equal. Call it before they are placed."""
    pods = {}
    for position, item in enumerate(items if len(items) > 1 else ()):
        if item.parts or item.workload["kind"] not in _KINDS:
            continue
        is_pod = item.workload["kind"] == "Pod"
        template = item.workload if is_pod else workloads.new_pod(item.workload)
        admitted = admission.admit(template, cluster)
        if not admitted.refusals:
            pods[position] = admitted.pod
    users = Counter(
        (namespace_of(pod), name) for pod in pods.values() for name in claim_names(pod).values()
    )
    selected = cluster.fleet().repelled_labels().union(*map(selected_keys, pods.values()))
    by_key = defaultdict(list)
    for position, pod in pods.items():
        claims = pod_claims(pod, cluster, planned=True)
        if not claims.obstacles:
            by_key[_key(claims, users, selected)].append(position)
    return [positions for positions in by_key.values() if len(positions) > 1]


def _key(claims: PodClaims, users: Counter[tuple[str, str]], selected: set[str]) -> str:
    """Returns a text that pods share if the scheduler cannot tell them apart.

    ``users`` counts the pods of each claim, and ``selected`` has the labels that any rule looks at.
    """
    pod = claims.pod
    namespace = namespace_of(pod)
    spec = workloads.reduced_pod(pod)["spec"]
    spec = {name: value for name, value in spec.items() if name not in _NAMING_FIELDS}
    for name in spec.keys() & {"containers", "initContainers"}:
        spec[name] = [container | {"name": ""} for container in spec[name]]
    labels = sorted(item for item in labels_of(pod).items() if item[0] in selected)
    waiting = [(c.spec, max(users[namespace, c.metadata.name], 1)) for c in claims.waiting]
    allocated = [(namespace, claim.metadata.name) for claim in claims.allocated]
    reach = [selector for _, selector in claims.volumes.selectors]
    # Rules about other pods apply within a namespace.
    scope = namespace if labels or selected_keys(pod) else ""
    return repr((sorted(spec.items()), labels, scope, waiting, allocated, reach))


def share_risks(
    positions: Sequence[int], outcomes: Sequence[Outcome], others: Collection[Sequence[Outcome]]
) -> None:
    """Lets each outcome of a group depend on luck if any of them fails or may fail.

    ``others`` has the outcomes of the runs with other tie-breaks.
    """
    competing = [position for position in positions if _competes(outcomes[position])]
    for group in _split_by_quota(competing, [outcomes, *others]):
        if len(group) > 1:
            _share_risks(group, outcomes, others)


def _split_by_quota(positions: Sequence[int], runs: Sequence[Sequence[Outcome]]) -> list[list[int]]:
    """Sets apart each namespace whose quota refused a pod, since that harms no other's pods."""
    refused = (run[p] for run in runs for p in positions if run[p].lacks_quota)
    limited = {namespace_of(outcome.workload) for outcome in refused}
    by_scope = defaultdict(list)
    for position in positions:
        namespace = namespace_of(runs[0][position].workload)
        by_scope[namespace if namespace in limited else None].append(position)
    return list(by_scope.values())


def _share_risks(
    positions: Sequence[int], outcomes: Sequence[Outcome], others: Collection[Sequence[Outcome]]
) -> None:
    members = [outcomes[position] for position in positions]
    winners = [member for member in members if member.runs]
    may_wait = any(not member.fits or member.depends_on_luck for member in members)
    may_be_evicted = any(member.evicted or member.may_be_evicted for member in members)
    if not winners or not (may_wait or may_be_evicted):
        return
    for winner in winners:
        winner.depends_on_luck |= may_wait
        winner.may_be_evicted |= may_be_evicted
    text = f"{REVERSED.text}; it may also be that an equal pod takes its place"
    for winner in winners:
        if all(caveat.facts.get("topic") != REVERSED.topic for caveat in winner.caveats):
            winner.caveats.append(not_modelled.omission(REVERSED.topic, text))
    are_pods = all(member.workload["kind"] == "Pod" for member in members)
    if are_pods and len(winners) < len(members) and not _share_claims(members):
        losers = [sum(not run[p].runs for p in positions) for run in (outcomes, *others)]
        names = tuple("/".join(key_of(member.workload)) for member in members)
        equal = EqualPods(names, min(losers), max(losers))
        for member in members:
            member.equal_pods = equal


def _competes(outcome: Outcome) -> bool:
    """Returns whether the workload needs places for new pods, other than in an update."""
    return outcome.wanted > outcome.kept and outcome.rollout is None and not outcome.is_skipped


def _share_claims(members: Sequence[Outcome]) -> bool:
    """Pods that share a claim win or lose together, so not just any of them can be the losers."""
    claims = [
        (namespace_of(member.workload), name)
        for member in members
        for name in claim_names(member.workload).values()
    ]
    return len(set(claims)) < len(claims)
