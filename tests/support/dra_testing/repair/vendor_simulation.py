"""A vendor's node under the real drain and repair controllers. A reset never ends."""

from dra_core.repair.repair_pods import variable
from dra_testing.objects.vendor_nodes import NODE
from dra_testing.repair.card_simulation import XID, CardSimulation


class VendorSimulation(CardSimulation):
    def __init__(self, vendor_node, **spec):
        self.vendor_node = vendor_node
        self.evicted_pods = set()
        super().__init__(**{"test": None} | spec)

    def _slices(self):
        return self.vendor_node.slices()

    def _objects(self):
        objects = self.vendor_node.objects()
        return {(f"{item['kind'].lower()}s", item["metadata"]["uid"]): item for item in objects}

    def evict(self, pod, *, dry_run=False):
        if not dry_run and self.vendor_node.pods.pop(pod.name, None):
            self.evicted_pods.add(pod.name)

    def run(self, seconds):
        super().run(seconds, lambda _: None)

    def taint(self, name):
        taint = {"key": XID, "effect": "NoSchedule", "timeAdded": self.now().isoformat()}
        self.vendor_node.change({name: {"taints": [taint]}})

    def drain_address(self, address):
        self.admin_drain("m", node=NODE, pciAddress=address)
        self.run(6)
        return self.drains["m"]["status"]

    def reset_variable(self, name):
        (pod,) = self.jobs.values()
        return variable(pod, name)
