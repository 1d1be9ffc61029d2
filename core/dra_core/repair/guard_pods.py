"""Builds the sleeping pod that stays on the node of a repair, where other programs make it needed.

A *keeper* only has Karpenter's annotation, so that the node is not removed between the repair's
other pods. A *guard* also closes the node with anti-affinity, because other schedulers than
kube-scheduler may ignore the card's taint.
"""

from __future__ import annotations

from typing import Final

from dra_core.control.maintenance import GROUP
from dra_core.repair import pauses, repair_pods
from dra_core.repair.repair_pods import Role
from dra_core.repair.repair_policy import DAY
from dra_core.repair.repair_progress import Repair
from dra_core.wire import JSON
from dra_core.wire.metadata import label_of

#: On a repair's maintenance: the other scheduler that was known when the repair began. An operator
#: that starts after the drain may find no pod of that scheduler.
SCHEDULER_ANNOTATION: Final = f"{GROUP}/other-scheduler"
#: Seconds after which the pod ends, in case no operator is left to delete it.
_LIFETIME: Final = DAY
#: The default name of the operator, and of its PriorityClass.
_OPERATOR: Final = "dragoman-operator"
_NAME_LABEL: Final = "app.kubernetes.io/name"
_PART_OF_LABEL: Final = "app.kubernetes.io/part-of"


def is_guard_or_keeper(pod: JSON) -> bool:
    return label_of(pod, repair_pods.ROLE_LABEL) in (Role.GUARD, Role.KEEPER)


def name_of(repair: Repair, role: Role) -> str:
    """Returns the pod's name, which is the same in all attempts."""
    return f"{repair.name}-{role}"


def keeper(template: JSON, policy: str, repair: Repair) -> JSON:
    return _pod(template, policy, repair, Role.KEEPER)


def guard(
    template: JSON, policy: str, repair: Repair, priority_class: str, operator: JSON | None
) -> JSON:
    """Returns a pod that keeps off all others but those of DaemonSets, repairs and dragoman.

    Only the operator deletes a guard, so it must be able to start beside one, in any release.
    ``operator`` is its present pod, if that is known: an installation can change its labels.
    """
    names = {_OPERATOR}
    if operator and (name := label_of(operator, _NAME_LABEL)):
        names.add(name)
    term = pauses.workloads_term()
    term["labelSelector"]["matchExpressions"] += [
        {"key": repair_pods.REPAIR_LABEL, "operator": "DoesNotExist"},
        {"key": _PART_OF_LABEL, "operator": "NotIn", "values": ["dragoman"]},
        {"key": _NAME_LABEL, "operator": "NotIn", "values": sorted(names)},
    ]
    pod = _pod(template, policy, repair, Role.GUARD)
    pauses.add_anti_affinity(pod, term)
    # A workload must not preempt the guard. But on a full node, the kubelet kills for a system pod.
    if not priority_class or priority_class.startswith("system-"):
        priority_class = _OPERATOR
    pod["spec"]["priorityClassName"] = priority_class
    return pod


def _pod(template: JSON, policy: str, repair: Repair, role: Role) -> JSON:
    pod = pauses.placeholder_pod(template, policy, repair, role, _LIFETIME)
    pod["metadata"]["name"] = name_of(repair, role)
    # `kubectl drain` lists the pods right after its cordon, and refuses one without a controller.
    for owner in pod["metadata"]["ownerReferences"]:
        owner["controller"] = True
    return pod
