"""What Kubernetes 1.37.2 records for a pod whose claim admission denies, with other names."""

POLICY = (
    "ValidatingAdmissionPolicy 'team-a-gpu' with binding 'team-a-gpu' denied request: this class "
    "has reserved cards; request common-gpu"
)
WEBHOOK = 'admission webhook "gpus.example.com" denied the request'
NO_DEVICES = (
    "0/1 nodes are available: 1 cannot allocate all claims. preemption: 0/1 nodes are available: "
    "1 Preemption is not helpful for scheduling."
)


def by_policy(claim):
    return f'resourceclaims.resource.k8s.io "{claim}" is forbidden: {POLICY}'


def by_webhook(claim):
    return f"{WEBHOOK}: \n\nresource ResourceClaim/ml/{claim} was blocked:\n  no GPUs here\n"


def of_template(pod, error=by_policy, entry="gpu"):
    """Returns the message of the Event. Such a pod has no conditions."""
    return (
        f"(combined from similar events): PodResourceClaim {entry}: create ResourceClaim : "
        f"{error(f'{pod}-{entry}-dbg2n')}"
    )


def of_extended_resource(pod, error=by_policy):
    """Returns the message of the condition PodScheduled."""
    return (
        'running PreBind plugin "DynamicResources": create claim for extended resources ml/: '
        f"{error(f'{pod}-extended-resources-5n967')}"
    )


def of_update(claim, error=by_policy, what="finalizer"):
    """Returns the message of the condition PodScheduled. ``what`` is what the scheduler adds."""
    return (
        f'running PreBind plugin "DynamicResources": add {what} to claim ml/{claim}: {error(claim)}'
    )


def unscheduled(message):
    """Returns the conditions of a pod for which the scheduler has this message."""
    reason = "Unschedulable" if message == NO_DEVICES else "SchedulerError"
    return [{"type": "PodScheduled", "status": "False", "reason": reason, "message": message}]
