"""A fleet beside Karpenter, and beside a batch scheduler that ignores the taints of devices."""

from dra_core.errors import ApiForbidden
from dra_core.repair.repair_pods import role_of
from dra_core.wire.pods import has_ended, is_deleting
from dra_operator.process.resources import PODS
from dra_testing.repair.fleet_simulation import FleetSimulation

LONG_AGO = "2025-01-01T00:00:00Z"


class NeighbourSimulation(FleetSimulation):
    def __init__(self, cards=2, *, karpenter=(), **options):
        #: The nodes that Karpenter manages.
        self.karpenter = set(karpenter)
        #: For each pod of the batch scheduler: when it was created, and when it was bound.
        self.batch_pods = {}
        #: Further pods, which have no allocated claim.
        self.other_pods = []
        self.refused_roles = set()
        #: Whether a ResourceQuota of CPU and memory covers the pods that only sleep.
        self.has_quota = False
        super().__init__(cards, **options)

    def is_closed(self, node="node", labels=None):
        """Whether a cordon or some pod's anti-affinity keeps a pod with these labels off."""
        for pod in self.jobs.values():
            if pod["spec"].get("nodeName") == node and not has_ended(pod):
                rules = pod["spec"].get("affinity", {}).get("podAntiAffinity", {})
                terms = rules.get("requiredDuringSchedulingIgnoredDuringExecution", ())
                if any(_matches(term, labels or {}) for term in terms):
                    return True
        return node in self.cordoned

    def batch_schedule(self, card, *, was_queued=False):
        """Returns the name of a new pod on the card, or None if it is in use or its node closed."""
        if self.is_closed(card.node) or any(use[2] is card for use in self.pods_on.values()):
            return None
        return self.bind(card, was_queued=was_queued)

    def bind(self, card, *, was_queued=False):
        """The batch scheduler carries out a decision, however old that is."""
        name = f"batch-{next(self._numbers)}"
        self.pods_on[name] = card.node, card.names[0], card
        now = self.now().isoformat()
        self.batch_pods[name] = LONG_AGO if was_queued else now, now
        return name

    def sleepers(self):
        """The roles of the guards and keepers that are not terminating."""
        pods = (pod for pod in self.jobs.values() if not is_deleting(pod))
        return [role_of(pod) for pod in pods if role_of(pod) in ("guard", "keeper")]

    def _objects(self):
        found = super()._objects()
        for name in self.batch_pods.keys() & self.pods_on.keys():
            created, bound = self.batch_pods[name]
            pod = found[PODS, name]
            pod["metadata"] = pod["metadata"] | {"creationTimestamp": created}
            pod["spec"]["schedulerName"] = "batch"
            scheduled = {"type": "PodScheduled", "status": "True", "lastTransitionTime": bound}
            pod["status"]["conditions"] = [scheduled]
        return found | {(PODS, pod["metadata"]["uid"]): pod for pod in self.other_pods}

    def node(self, name):
        node = super().node(name)
        if node and name in self.karpenter:
            node["metadata"]["labels"]["karpenter.sh/nodepool"] = "gpus"
        return node

    def create_pod(self, body, *, dry_run=False):
        if role_of(body) in self.refused_roles:
            raise ApiForbidden("exceeded quota")
        (container, *_) = body["spec"]["containers"]
        if self.has_quota and container["name"] == "sleep" and "resources" not in container:
            raise ApiForbidden("failed quota: q: must specify limits.cpu for: sleep")
        priority_class = body["spec"].get("priorityClassName")
        if priority_class not in (None, "dragoman-operator", "system-node-critical"):
            raise ApiForbidden(f"no PriorityClass with name {priority_class} was found")
        return super().create_pod(body, dry_run=dry_run)


def _matches(term, labels):
    for item in term["labelSelector"]["matchExpressions"]:
        value = labels.get(item["key"])
        results = {
            "Exists": value is not None,
            "DoesNotExist": value is None,
            "NotIn": value not in item.get("values", ()),
        }
        if not results[item["operator"]]:
            return False
    return True
