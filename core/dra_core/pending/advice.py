"""Checks that a change which lets one pod fit also helps its whole workload.

Changing a template also replaces the running replicas. Their replacements may not fit, or may lose
the freed devices to other pending pods.

A *change* is a finding that suggests an edit, which its ``facts`` describe. *Winners* are pending
pods of other workloads that get a node once this workload's pods are removed.
:mod:`dra_core.workloads.custom_workloads` defines *role*.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from dra_core.allocation.placement.inter_pod_rules import required_terms, selected_keys
from dra_core.allocation.placement.nodes import pinned_nodes
from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster.snapshot import ClusterSnapshot, key_of, namespace_of
from dra_core.errors import counted
from dra_core.pending import other_factors
from dra_core.wire import API_VERSION, JSON, to_v1
from dra_core.wire.pods import claim_names, created_at, node_of, volume_claims
from dra_core.workloads import admission, competing_pods, custom_workloads, evictions, workloads
from dra_core.workloads.owners import owner_of
from dra_core.workloads.pod_claims import pod_claims
from dra_core.workloads.replicas import Placed, place
from dra_core.workloads.rollouts import Rollout


@dataclass(frozen=True, slots=True)
class PodSet:
    """The equal pods of one role of a workload."""

    pod: JSON
    count: int


@dataclass(frozen=True, slots=True)
class Replicated:
    """A workload on which the changes suggested for one of its pods are tried.

    ``pod`` does not fit. It is one of ``wanted`` replicas, of which ``pods`` exist.
    """

    pod: JSON
    pods: Sequence[JSON]
    wanted: int
    cluster: ClusterSnapshot
    #: For a DaemonSet, the nodes that are to have a pod.
    nodes: set[str] | None = None
    #: The Deployment whose strategy would replace ``pods``.
    deployment: JSON | None = None
    #: How many replicas ran before a simulation replaced them.
    running_before: int = 0
    #: The roles of a custom workload. ``pods`` and ``wanted`` then cover all roles together.
    roles: Sequence[PodSet] = ()

    def checked(self, findings: Iterable[Finding]) -> tuple[Finding, ...]:
        """Returns the findings, with each suggested change checked against the whole workload.

        A change with which no more replicas would run becomes a "no gain" finding.
        """
        results = []
        for finding in findings:
            if finding.code in (Code.CHANGE, Code.POD_CHANGE):
                results += self._check_change(finding)
            else:
                results.append(replace(finding, details=self.checked(finding.details)))
        return tuple(results)

    def _check_change(self, change: Finding) -> list[Finding]:
        """Tries one change on all replicas, and returns the findings that replace it."""
        running = max(len(list(filter(node_of, self.pods))), self.running_before)
        others = [
            pod for pod in competing_pods.waiting(self.cluster) if key_of(pod) != key_of(self.pod)
        ]
        if self.wanted <= 1 and not running and not others:
            return [change]
        with self.cluster.trial():
            # Waiting pods that fit already, and have no lower priority, get their nodes first.
            ahead = competing_pods.schedule(self.cluster, ahead_of=self.pod, without=self.pods)
            fitting, winners = self._try_change(change, running)
        facts = {"replicas": self.wanted, "fitting": fitting}
        share = f"{fitting} of {counted(self.wanted, 'replica')}"
        if fitting < running or (fitting == running and fitting < self.wanted):
            description = change.text.removeprefix("would fit ").removesuffix(" (tried)")
            text = f"no gain {description}: {share} would run instead of {running}"
            if fitting == running:
                text = f"no gain {description}: still {share} would run"
            if winners or ahead:
                first = "/".join(key_of((winners or ahead)[0].pod))
                text += f"; pod {first} waits, too, and comes first"
            return [Finding(Code.NO_GAIN, text, facts)]
        if self.wanted > 1:
            change = replace(change, facts={**change.facts, **facts})
        if fitting < self.wanted:
            change = replace(change, text=f"{share} {change.text}")
        if winners:
            return [competing_pods.finding(winners, ", with the next change"), change]
        return [change]

    def _try_change(self, change: Finding, running: int) -> tuple[int, list[Placed]]:
        """Returns how many replicas run after the change, and the other pods that gain by it."""
        if self.roles:
            return self._try_on_roles(change, running)
        pod = self._changed_replica(self.pod, change)
        # A Deployment's strategy can stop the update before all replicas that fit are running.
        rollout_limit = self.wanted
        if self.deployment:
            rollout = Rollout(self.deployment, pod, self.wanted, self.pods, (), self.cluster)
            rollout_limit = rollout.running(rollout.tried(rollout.strategy))
        winners = self._remove_pods(running)
        # The pods of a StatefulSet each have their own volumes.
        with_own_volumes = [
            other for other in self.pods if volume_claims(other) != volume_claims(pod)
        ]
        placed = []
        for other in with_own_volumes:
            spec = pod["spec"] | {"volumes": other["spec"].get("volumes")}
            placed += place(pod | {"spec": spec}, 1, self.cluster, nodes=self.nodes)
        placed += place(pod, self.wanted - len(with_own_volumes), self.cluster, nodes=self.nodes)
        return min(len(placed), rollout_limit), winners

    def _try_on_roles(self, change: Finding, running: int) -> tuple[int, list[Placed]]:
        roles = [PodSet(self._changed_replica(role.pod, change), role.count) for role in self.roles]
        winners = self._remove_pods(running)
        # The pods of any role may reach the scheduler first, so the worse result counts.
        return min(self._fitting(roles), self._fitting(roles[::-1])), winners

    def _fitting(self, roles: Sequence[PodSet]) -> int:
        """Counts the pods that get a node if the roles are scheduled in this order."""
        total = 0
        followers = []
        with self.cluster.trial():
            for role in roles:
                placed = len(place(role.pod, role.count, self.cluster))
                total += placed
                if required_terms(role.pod, "podAffinity"):
                    followers.append(PodSet(role.pod, role.count - placed))
            # The scheduler retries pods with a pod affinity once the other pods have nodes.
            return total + sum(len(place(role.pod, role.count, self.cluster)) for role in followers)

    def _remove_pods(self, running: int) -> list[Placed]:
        """Removes the workload's pods. Returns the waiting pods that get a node as a result."""
        evictions.evict(self.pods, self.cluster, for_good=True)
        return competing_pods.schedule(self.cluster, self.pods) if running else []

    def _changed_replica(self, pod: JSON, change: Finding) -> JSON:
        """Returns a new replica with the change, and stores the claims and templates it needs.

        The change was found for ``self.pod``. In the pod of another role, it applies only to the
        claims, claim templates and field values that both pods have in common.
        """
        spec = dict(pod["spec"])
        for name, value in change.facts.get("spec", {}).items():
            before = self.pod["spec"].get(name)
            if name in ("containers", "initContainers"):
                spec[name] = _with_resources(spec.get(name) or [], before, value)
            elif spec.get(name) == before:
                spec[name] = value
        if pinned_nodes(pod) and not self.roles:
            # Unpin the pod of a DaemonSet, so that it can stand for the replica on any of `nodes`.
            spec["affinity"] = spec["affinity"] | {"nodeAffinity": {}}
        names = self._claim_names(pod)
        entries = [entry for entry in spec.get("resourceClaims") or [] if entry["name"] in names]
        if change.code is Code.CHANGE:
            devices = {change.facts["claim"]: change.facts["devices"]}
        else:
            devices = change.facts["claims"]
        if self.roles:
            edited = self._by_source(devices)
            devices = {
                names[e["name"]]: edited[_source(e)] for e in entries if _source(e) in edited
            }
        spec["resourceClaims"] = [self._entry(e, names[e["name"]], devices) for e in entries]
        return {"kind": "Pod", "metadata": pod["metadata"], "spec": spec}

    def _claim_names(self, pod: JSON) -> dict[str, str]:
        return claim_names(pod_claims(pod, self.cluster, planned=True).pod)

    def _by_source(self, devices: JSON) -> dict[str, JSON]:
        """Rekeys changed requests from claim names to the claim or template that a user edits."""
        names = self._claim_names(self.pod)
        return {
            _source(entry): devices[names[entry["name"]]]
            for entry in self.pod["spec"].get("resourceClaims") or []
            if names.get(entry["name"]) in devices
        }

    def _entry(self, entry: JSON, claim_name: str, devices: JSON) -> JSON:
        """Stores the changed claim or a new template, and returns the pod's entry for it.

        ``entry`` is from the pod's ``resourceClaims``, and ``claim_name`` is its claim. ``devices``
        has the new ``spec.devices`` of each changed claim, by name.
        """
        namespace = namespace_of(self.pod)
        claim = self.cluster.find("ResourceClaim", namespace, claim_name)
        if claim_name in devices:
            spec = {"devices": devices[claim_name]}
        # Copy the claim's spec, because its template may not have been read.
        elif claim:
            spec = to_v1(claim)["spec"]
        else:
            return entry
        if claim and entry.get("resourceClaimName"):
            self.cluster.change("MODIFIED", claim | {"apiVersion": API_VERSION, "spec": spec})
            return entry
        name = self.cluster.new_uid()
        template = {
            "apiVersion": API_VERSION,
            "kind": "ResourceClaimTemplate",
            "metadata": {"name": name, "namespace": namespace},
            "spec": {"spec": spec},
        }
        self.cluster.add([template])
        return {"name": entry["name"], "resourceClaimTemplateName": name}


def _source(entry: JSON) -> str:
    """Names the claim or template to which an entry of ``resourceClaims`` refers."""
    if name := entry.get("resourceClaimName"):
        return f"claim/{name}"
    return f"template/{entry.get('resourceClaimTemplateName')}"


def _with_resources(containers: list[JSON], before: list[JSON], after: list[JSON]) -> list[JSON]:
    """Gives the resources in ``after`` to the containers that have those in ``before``."""
    changed = list(containers)
    for index, (container, old, new) in enumerate(zip(containers, before, after, strict=False)):
        if container.get("resources") == old.get("resources"):
            changed[index] = container | workloads.only(new, ["resources"])
    return changed


def _roles_of(pods: Sequence[JSON]) -> list[PodSet]:
    """Groups the pods that the scheduler cannot tell apart."""
    keys = sorted({key for pod in pods for key in selected_keys(pod)})
    by_shape: dict[str, list[JSON]] = {}
    for pod in sorted(pods, key=created_at):
        unbound = pod | {"spec": workloads.only(pod["spec"], pod["spec"].keys() - {"nodeName"})}
        labels = workloads.only(pod["metadata"].get("labels"), keys)
        shape = json.dumps([workloads.reduced_pod(unbound)["spec"], labels], sort_keys=True)
        by_shape.setdefault(shape, []).append(unbound)
    return [PodSet(group[0], len(group)) for group in by_shape.values()]


def checked_for(pod: JSON, explanation: Finding, cluster: ClusterSnapshot) -> Finding:
    """Checks the changes in the explanation of a pod that exists."""
    if {Code.CHANGE, Code.POD_CHANGE}.isdisjoint(other_factors.codes([explanation])):
        return explanation
    pods = workloads.siblings(pod, cluster)
    replicated = Replicated(admission.admit(pod, cluster).pod, pods, len(pods), cluster)
    owner = owner_of(pod, cluster)
    workload = cluster.find(*owner) if owner else None
    if custom_workloads.workload_of(pod):
        roles = _roles_of([admission.admit(other, cluster).pod for other in pods])
        replicated = replace(replicated, roles=roles)
    elif pinned_nodes(pod):
        nodes = {name for other in pods for name in pinned_nodes(other) or [node_of(other)]}
        replicated = replace(replicated, nodes=nodes, wanted=len(nodes))
    elif workload and workload["kind"] == "Deployment":
        replicated = replace(replicated, wanted=workloads.replicas(workload), deployment=workload)
    elif workload and workload["kind"] == "StatefulSet":
        replicated = replace(replicated, wanted=workloads.replicas(workload))
    return replace(explanation, details=replicated.checked(explanation.details))
