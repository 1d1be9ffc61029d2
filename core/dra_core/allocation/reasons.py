"""Reasons why a claim gets no device.

Their codes are stable; their comments are in ``docs/reference/codes.md``.
"""

from __future__ import annotations

import enum
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from dra_core.errors import DraError
from dra_core.model.objects import empty_map
from dra_core.model.requests import ExactRequest


class Code(enum.StrEnum):
    """The values of the ``code`` field in the output of ``dra explain -o json``."""

    # Why a device cannot be allocated
    #: The device is of another class; not shown.
    CLASS_SELECTOR = "class-selector"
    #: A condition of the request's selector is false.
    #: Fix: compare it with the values that the devices have.
    SELECTOR = "selector"
    #: A selector fails on a device; the claim then gets no device, on any node.
    #: Fix: correct the name, or check the attribute with `has(…)` first.
    SELECTOR_ERROR = "selector-error"
    #: The device has no capacity of that name.
    #: Fix: correct the name.
    CAPACITY_MISSING = "capacity-missing"
    #: The driver allows smaller amounts only.
    #: Fix: request less.
    CAPACITY_POLICY = "capacity-policy"
    #: The device is too small.
    #: Fix: request less.
    CAPACITY_TOTAL = "capacity-total"
    #: Other claims use too much of a shared device.
    #: Fix: request less, or wait.
    CAPACITY_LEFT = "capacity-left"
    #: Other partitions of the same hardware are in use.
    #: Fix: wait, or request a smaller partition.
    COUNTERS_LEFT = "counters-left"
    #: Partitions in use on the same hardware have no compatibility group in common with this one.
    #: Fix: wait, or request a partition of the same kind.
    COMPATIBILITY_GROUPS = "compatibility-groups"
    #: The device or the claim needs a feature gate that is off.
    #: Fix: enable it.
    FEATURE_GATE = "feature-gate"
    #: A claim uses the device.
    #: Fix: rule out lost devices with `dra doctor`; then wait, or stop the workload of that claim.
    IN_USE = "in-use"
    #: The device is tainted.
    #: Fix: ask why; tolerate the taint if the pod can live with it.
    TAINT = "taint"
    #: The pod cannot run on the device's node.
    #: Fix: change the pod's `nodeSelector`, affinity or tolerations.
    NODE = "node"
    #: The driver has not published all slices of the pool.
    #: Fix: wait some seconds, then look at the driver's log.
    POOL_INCOMPLETE = "pool-incomplete"
    #: The slices of the pool contradict each other.
    #: Fix: see the driver's log.
    POOL_INVALID = "pool-invalid"
    #: The driver has replaced the slice with this device.
    #: Fix: nothing: the device is gone.
    POOL_GENERATION = "pool-generation"
    # Results for requests
    #: There are devices.
    FITS = "fits"
    #: Every device has a reason.
    #: Fix: see the reasons.
    NO_DEVICE_FITS = "no-device-fits"
    #: No device belongs to the class.
    #: Fix: is the driver running? does the class select it?
    NO_DEVICES = "no-devices"
    #: These nodes have room for the pod, but lack a kind of device that other nodes have.
    #: Fix: if they should have it, see whether its driver runs there.
    NODE_WITHOUT_DEVICES = "node-without-devices"
    #: A driver leaves out some or all devices: discovery fails, devices were removed, or devices or
    #: a pool are rejected.
    #: Fix: run `dra doctor`; check the hardware, correct the driver, or roll it back.
    DEVICES_REJECTED = "devices-rejected"
    #: Enough devices fit, but not on one node.
    #: Fix: rule out lost devices with `dra doctor`; then request fewer.
    TOO_FEW = "too-few-devices"
    #: `allocationMode: All` needs every device to be free.
    #: Fix: use `ExactCount`.
    NOT_ALL = "not-all-devices"
    #: The DeviceClass does not exist, or none has the extended resource.
    #: Fix: correct the name, or install the driver's class.
    CLASS_MISSING = "class-missing"
    #: The DeviceClass lacks `extendedResourceName`: nobody has set it, or the API server drops it.
    #: Fix: use a claim or, from Kubernetes 1.36 on, set the field.
    EXTENDED_RESOURCE_DROPPED = "extended-resource-dropped"
    #: The request is of a newer kind.
    #: Fix: update `dra`.
    INVALID_REQUEST = "invalid-request"
    #: Requests or constraints exclude each other.
    #: Fix: see the constraint that is in the way.
    COMBINATION = "combination"
    #: The devices of the requests do not have the values that this constraint needs.
    #: Fix: correct its attribute, or leave it out.
    CONSTRAINT = "constraint"
    #: The devices need more cpu, memory, hugepages or storage of their node than it has left, or
    #: its kubelet does not support such devices.
    #: Fix: request less of the device; the containers need not request the same amount again. If
    #: the node does not declare a feature, upgrade its kubelet and enable the feature gate.
    NODE_RESOURCES = "node-resources"
    #: There are too many combinations to try.
    #: Fix: see the message of the scheduler; use fewer requests or constraints.
    NOT_SEARCHED = "not-searched"
    #: The scheduler's own search is likely to take longer than its limit of 10 seconds for a node.
    #: Fix: narrow the requests with selectors, or raise `filterTimeout` of the scheduler.
    SLOW_SEARCH = "slow-search"
    #: The scheduler's allocator fails on one node, which ends the attempt for all nodes.
    #: Fix: see the message.
    ALLOCATOR_ERROR = "allocator-error"
    #: A device is in use, and its driver does not publish it meanwhile.
    #: Fix: wait, or stop the workload that uses it.
    IN_USE_UNPUBLISHED = "in-use-unpublished"
    #: A claim that no pod uses any more keeps devices that the pod needs.
    #: Fix: see the message; is kube-controller-manager running?
    CLAIM_LEFT_OVER = "claim-left-over"
    #: A device plugin offers the extended resource on these nodes, and too little of it is left.
    #: Fix: wait, or scale down a workload that uses it.
    DEVICE_PLUGIN = "device-plugin"
    #: A higher priority does not take devices away from other pods.
    NO_PREEMPTION = "no-preemption"
    #: The files have no objects of a kind that decides the answer.
    #: Fix: use the output of `dra snapshot`.
    UNKNOWN = "unknown"
    #: Something that `dra` does not model applies to this pod, so the answer may be wrong.
    #: Fix: check what `topic` in the facts names.
    NOT_MODELLED = "not-modelled"
    #: Objects that could keep this pod from being created or scheduled were not read.
    #: Fix: ask for a role that reads them, or take a new snapshot.
    NOT_CHECKED = "not-checked"
    #: The pod's anti-affinity allows one replica in a place, and each place with devices has one.
    #: Fix: use fewer replicas, or make the rule preferred.
    ONE_PER_NODE = "one-per-node"
    #: A change to one claim with which the whole pod fits.
    CHANGE = "change"
    #: Changes to the pod, or to several claims, with which the whole pod fits.
    POD_CHANGE = "pod-change"
    #: With this change one more pod would fit, but no more replicas of its workload would run.
    NO_GAIN = "no-gain"
    #: Other pods wait, too, and would get what the old pods of a workload free.
    #: Fix: add devices, remove those pods, or give the workload a higher priority.
    RIVAL = "rival"
    #: The pod that uses the device is being deleted.
    #: Fix: wait; if it lasts, see what the message names.
    HOLDER_TERMINATING = "holder-terminating"
    # How far a claim has come
    #: The pod names a ResourceClaim that does not exist.
    #: Fix: use `resourceClaimTemplateName` for a template; otherwise create it, or fix the name.
    CLAIM_MISSING = "claim-missing"
    #: The pod names a ResourceClaimTemplate that does not exist.
    #: Fix: use `resourceClaimName` for a claim; otherwise create it, or fix the name.
    TEMPLATE_MISSING = "template-missing"
    #: No claim has been made yet from the template, or for an extended resource. Or an admission
    #: policy or webhook denies the scheduler's update of a claim.
    #: Fix: see the message; is kube-controller-manager running?
    CLAIM_NOT_CREATED = "claim-not-created"
    #: The claim is being deleted.
    #: Fix: create a new one after that.
    CLAIM_DELETED = "claim-deleted"
    #: 256 pods use the claim.
    #: Fix: use another claim.
    CLAIM_FULL = "claim-full"
    #: Another pod uses the claim, whose devices count as cpu or memory of one pod.
    #: Fix: use another claim.
    CLAIM_OF_ONE_POD = "claim-of-one-pod"
    #: No pod uses the claim yet.
    #: Fix: create the pod.
    CLAIM_UNUSED = "claim-unused"
    #: A pod waits for the claim.
    #: Fix: `dra explain pod`.
    CLAIM_PENDING = "claim-pending"
    #: The claim has these devices.
    ALLOCATED = "allocated"
    #: The pod got its node by `nodeName`, or from a scheduler without DRA, so nothing allocates the
    #: claim.
    #: Fix: select the node with a `nodeSelector`.
    NOT_ALLOCATED = "not-allocated"
    #: The claim is allocated on a node where this pod cannot run.
    #: Fix: let both pods run there, or use two claims.
    OTHER_NODES = "other-nodes"
    #: The device is allocated and being attached.
    #: Fix: wait; look at the log of the controller that attaches devices.
    BINDING = "binding"
    #: Attaching the device failed.
    #: Fix: see the message.
    BINDING_FAILED = "binding-failed"
    #: The API server has refused to write a condition or data of a device into the claim.
    #: Fix: see the message; usually the driver or the operator needs a further right.
    STATUS_REFUSED = "status-refused"
    # How far a workload has come
    #: The API server would reject the object, or the pods of the workload.
    #: Fix: see the message.
    REFUSED = "refused"
    #: A LimitRange, a RuntimeClass or a default adds something that decides where the pod fits.
    ADMISSION = "admission"
    #: A ResourceQuota of the namespace leaves no room for the pod or its claims.
    #: Fix: raise the quota, scale down workloads of the namespace, or delete its unused claims.
    QUOTA = "quota"
    #: The controller of the workload fails to create pods.
    #: Fix: see the message.
    PODS_NOT_CREATED = "pods-not-created"
    #: The kind makes pods, but `dra simulate` does not know how many.
    #: Fix: simulate a Pod or Job with the same template.
    NOT_SIMULATED = "not-simulated"
    #: The update of a workload can finish.
    ROLLOUT = "rollout"
    #: New pods wait for what old pods hold, and the strategy keeps these until the new ones run.
    #: Fix: let the strategy remove old pods first.
    ROLLOUT_HANGS = "rollout-hangs"
    #: A change to the strategy with which the update finishes.
    STRATEGY_CHANGE = "strategy-change"
    # How far a pod has come
    #: The pod has no node.
    #: Fix: see the details.
    POD_PENDING = "pod-pending"
    #: The pod has scheduling gates.
    #: Fix: the component that set them removes them.
    POD_GATED = "pod-gated"
    #: The pod is being deleted.
    POD_DELETED = "pod-deleted"
    #: The pod is being evicted.
    POD_EVICTED = "pod-evicted"
    #: The pod has ended.
    POD_FINISHED = "pod-finished"
    #: The pod has a node, but no usable claim there.
    #: Fix: see the details.
    POD_BLOCKED = "pod-blocked"
    #: The pod has a node, and its devices are no problem so far.
    #: Fix: see the last Event.
    POD_STARTING = "pod-starting"
    #: The pod runs with its devices.
    POD_RUNNING = "pod-running"
    #: A device of the pod is Unhealthy in its status, has a fault's taint, or awaits the approval
    #: of a repair.
    DEVICE_UNHEALTHY = "device-unhealthy"
    #: A drain evicts the pod at its deadline, unless the pod has finished by then.
    #: Fix: save the pod's work before that time, or ask an administrator to move the deadline.
    DRAIN_DEADLINE = "drain-deadline"
    #: The pod has or would get a device whose NoExecute taint it tolerates only for a time.
    #: Fix: give the device the same taint with the effect NoSchedule, which keeps new pods off it.
    TOLERATION_ENDS = "toleration-ends"
    #: The driver has failed to unprepare a claim, which keeps its devices meanwhile.
    #: Fix: see the message and the driver's log.
    UNPREPARE_FAILED = "unprepare-failed"
    #: The pod has a device that none of its containers gets.
    #: Fix: name the claim in `resources.claims` of a container.
    DEVICE_UNUSED = "device-unused"
    #: A repair keeps new pods off a node while it resets a card.
    #: Fix: wait.
    NODE_PAUSED = "node-paused"
    #: A next step that was not tried.
    ADVICE = "advice"
    #: The driver does not run on the pod's node, or on one that could take the pod.
    #: Fix: start the driver, or use a class of another driver.
    DRIVER_MISSING = "driver-missing"
    #: The driver could not prepare the devices on the node.
    #: Fix: see the message and the driver's log.
    PREPARE_FAILED = "prepare-failed"
    #: The pod has its devices, but a container does not start.
    #: Fix: see the message.
    CONTAINER_FAILED = "container-failed"
    #: The kubelet of the node is older than 1.34, and does not know `resource.k8s.io/v1`.
    #: Fix: upgrade the node.
    KUBELET_OLD = "kubelet-old"
    #: A PersistentVolumeClaim is missing or unusable, or the scheduler blames a volume.
    #: Fix: `kubectl describe pvc`.
    VOLUME = "volume"
    #: The kubelet still takes an extended resource for one of a device plugin that was removed.
    #: Fix: delete the pods that got it from the plugin.
    FORMER_PLUGIN = "former-plugin"
    #: No node can run the pod, whatever its devices.
    #: Fix: change the pod's `nodeSelector`, affinity or tolerations.
    NO_NODE = "no-node"
    #: The node of the pod, or that of its claim's devices, was deleted.
    #: Fix: delete the pod, so that it and its claim are recreated.
    NODE_DELETED = "node-deleted"
    #: What a cluster autoscaler has said about the pod.
    AUTOSCALER = "autoscaler"
    #: Kueue has not admitted the workload.
    #: Fix: see the message; `kubectl get workloads`.
    QUEUED = "queued"
    #: The pods that wait for devices, or those of a workload; `details` groups them by reason.
    PODS = "pods"
    #: The pod asks for no device.
    #: Fix: see the message of the scheduler.
    NO_CLAIMS = "no-claims"
    #: What the scheduler says, where devices do not prevent the pod or not all of them were seen.
    #: Fix: see the message of the scheduler.
    SCHEDULER = "scheduler"
    #: The operator's last Event `DevicesUnavailable`, for a user who cannot see its cause.
    OPERATOR_REPORT = "operator-report"


@dataclass(frozen=True, slots=True)
class Reason:
    """A reason why a device cannot be allocated for a request.

    ``summary`` is a short text for scheduler messages. ``text`` and ``value`` together form a
    longer one, such as "in use by" and "team/train-7".

    ``distance`` ranks near misses, lower being nearer. If the device has too little capacity, it is
    the requested amount divided by the available amount. For a false condition of a selector, it
    says from 0 to 1 how much the values differ. Otherwise it is 0.
    """

    code: Code
    summary: str
    text: str
    value: str = ""
    facts: Mapping[str, str] = empty_map()
    distance: float = 0.0


@dataclass(frozen=True, slots=True)
class Change:
    """A suggested change to a request. ``text`` describes it, e.g. "without this condition"."""

    text: str
    apply: Callable[[ExactRequest], ExactRequest]
    #: Whether it drops a part of the request. Changes that keep all parts are tried first.
    removes: bool = False
    #: Whether ``text`` could be taken for a change to the pod.
    ambiguous: bool = False


@dataclass(frozen=True, slots=True)
class Finding:
    """One line of the output of ``dra explain``. ``details`` are the lines nested below it.

    ``facts`` has the same information for programs, in ``-o json``. ``summary`` says it in one
    short sentence, for the first line of the answer, if ``text`` is too long for that.
    """

    code: Code
    text: str
    facts: Mapping[str, Any] = empty_map()
    details: tuple[Finding, ...] = ()
    summary: str = ""
    #: Whether it advises deleting another pod, or asking for fewer devices.
    is_sacrifice: bool = False


#: Findings that tell nothing against a pod.
REMARKS: Final = frozenset(
    {
        Code.FITS,
        Code.SCHEDULER,
        Code.NO_CLAIMS,
        Code.ADMISSION,
        Code.NOT_MODELLED,
        Code.NOT_CHECKED,
        Code.OPERATOR_REPORT,
    }
)


def cause_of(findings: Iterable[Finding]) -> str:
    """Returns a sentence about the first finding that blocks a pod, or ""."""
    return next((item.summary or item.text for item in findings if item.code not in REMARKS), "")


def without_advice(findings: Iterable[Finding]) -> tuple[Finding, ...]:
    kept = (item for item in findings if item.code is not Code.ADVICE)
    return tuple(replace(item, details=without_advice(item.details)) for item in kept)


class Unschedulable(DraError):
    """Raised if a pod cannot be scheduled to a node.

    ``devices`` counts the devices of the node by state, such as ``in use``. ``resource`` is set
    if the node has too little of it.
    """

    def __init__(
        self, reason: str, devices: Counter[str] | None = None, resource: str = ""
    ) -> None:
        super().__init__(reason)
        self.devices = devices
        self.resource = resource


class AllocatorFailed(Unschedulable):
    """Raised if the scheduler's allocator ends with an error. Other nodes may still be tried."""


class SearchStopped(AllocatorFailed):
    """Raised if the search for devices gives up at its limit. Fitting devices may still exist."""


class Aborted(AllocatorFailed):
    """Raised for an error that ends the scheduler's attempt on all nodes."""


class InvalidRequest(Aborted):
    """Raised if the scheduler cannot use ``request``, which can be ``REQUEST/SUBREQUEST``."""

    def __init__(self, request: str, detail: str) -> None:
        super().__init__(f"request {request}: {detail}")
        self.request = request
        self.detail = detail


class SelectorFailed(Aborted):
    """Raised if a CEL expression fails to evaluate."""
