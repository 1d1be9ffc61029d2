"""Nodes as NVIDIA's users run them: DaemonSets keep each card open, and some cards are dead.

No reset works while a client runs. The scheduler honours the anti-affinity of a pause, the kubelet
its deadlines, and the slices vanish 30 s after the driver has stopped. The driver does not start
beside a lost card. A node that is down reports nothing.
"""

from datetime import timedelta

from dra_core.repair import pauses
from dra_core.repair.repair_pods import role_of, target_node
from dra_core.wire.metadata import created_at
from dra_core.wire.pods import has_ended, is_deleting
from dra_operator.process.resources import CLAIMS
from dra_testing.programs.metric_values import total
from dra_testing.repair.card_simulation import DRIVER
from dra_testing.repair.nvidia_simulation import OWNER, NvidiaSimulation
from dra_testing.repair.repair_simulation import copied, workload
from dra_testing.repair.xids import FALLEN_OFF_THE_BUS

CLIENTS = ("exporter", "agent", "plugin")
NEEDS_REBOOT, NEEDS_REPLACEMENT = 75, 76
HOUR = 3600
DAY = 24 * HOUR


class FleetSimulation(NvidiaSimulation):
    def __init__(self, cards=2, *, nodes=("node",), max_rebooting_nodes=1, **spec):
        #: By node and DaemonSet: its pod, and the second at which that was created or evicted.
        self.clients, self._changed = {}, {}
        #: The seconds that a client takes to stop and to become ready.
        self.stop_seconds, self.start_seconds = 2, 2
        self.stopped = []
        #: Cards that only a reboot cures, and those that nothing does.
        self.wedged, self.dead = set(), set()
        self.hanging = set()
        #: Cards that have fallen off the bus, and those that will in their reset.
        self.lost = set()
        self.lost_by_reset = set()
        #: Nodes that are cut off or without power, and those that are cordoned.
        self.down = set()
        self.cordoned = set()
        self._ready_since = {}
        #: Pairs of a node and a client that does not become ready.
        self.crashing = set()
        #: And those that hang in the kernel until the node boots.
        self.unkillable = set()
        self.has_registry = True
        self.reset_seconds = 0
        self.test_seconds = 0
        self.conditions, self.reboot_requests = {}, []
        self.max_rebooting_nodes = max_rebooting_nodes
        self.pod_slots = 110
        #: The tolerations of the exporter's claim for all cards; None if it has no claim.
        self.exporter_tolerations = None
        #: What a LimitRange adds to each container.
        self.default_requests = {}
        self.is_operator_up = True
        self._wiped = set()
        for node in nodes:
            for name in CLIENTS:
                self._add_client(node, name, -100)
        spec = {"pauseClients": True, "massFaultShare": "100%"} | spec
        super().__init__(*["plain"] * cards, nodes=nodes, **spec)
        self.run(1)

    def settings(self):
        return super().settings() | {
            "client_daemon_sets": {DRIVER: [("nvidia", name) for name in CLIENTS[:-1]]},
            "max_rebooting_nodes": self.max_rebooting_nodes,
        }

    def step(self, controller=None):
        if self.is_operator_up:
            super().step(controller)

    def skip(self, seconds, job=None):
        """Lets much time pass in few steps."""
        for _ in range(seconds // 20):
            self.seconds += 19
            self.run(1, job)

    def wait(self, seconds, job=None):
        """Steps are a second apart while something changes, and further apart otherwise."""
        end = self.seconds + seconds
        gap = 1
        while self.seconds < end:
            before = next(self._numbers)
            self.seconds += min(gap, end - self.seconds) - 1
            self.run(1, job)
            gap = 1 if next(self._numbers) != before + 1 else min(gap * 2, 1800)

    def metric(self, name, **labels):
        """The sum of its series with these labels."""
        return total(getattr(self.metrics, name), **labels)

    def until(self, condition, job=None):
        for _ in range(250):
            if condition():
                return
            self.run(1, job)
        raise AssertionError(f"not reached: {self.status}")

    def run_until_outcomes(self, *outcomes):
        self.until(lambda: self.outcomes() == list(outcomes))
        self.run(8)
        assert (self.outcomes(), self.violations) == (list(outcomes), [])

    # -- hardware

    def report_xid(self, card, *numbers):
        if FALLEN_OFF_THE_BUS in numbers:
            self.lost.add(card)
        super().report_xid(card, *numbers)

    def works(self, name):
        card = self.reset_by.get(name)
        age = (self.now() - created_at(self.jobs[name])).total_seconds()
        if card in self.hanging or age < (self.reset_seconds if card else self.test_seconds):
            return None
        if card:
            return self._reset(name, card)
        return "Failed" if self.tested.get(name) in self.dead else super().works(name)

    def _reset(self, name, card):
        if card in self.lost_by_reset:
            self.lost.add(card)
        if card in self.lost:
            return NEEDS_REBOOT, "the GPU has fallen off the bus"
        if card in self.dead:
            return NEEDS_REPLACEMENT, "row remapping has failed"
        if self.clients_on(card.node):
            return 255, "In use by another client"
        if card in self.wedged:
            return NEEDS_REBOOT, "the recovery action is Reboot"
        return super().works(name)

    def reboot(self, node):
        self.boots[node] += 1
        self.unkillable = {item for item in self.unkillable if item[0] != node}
        for card in (card for card in self.cards if card.node == node):
            card.taint = None
            for cards in (self.broken, self.wedged, self.hanging, self.lost, self.lost_by_reset):
                cards.discard(card)
        for name, pod in self.jobs.items():
            card = self.reset_by.get(name) or self.tested.get(name)
            if card and card.node == node and not has_ended(pod):
                state = {"terminated": {"exitCode": 255, "reason": "Unknown"}}
                container = {"name": pod["spec"]["containers"][0]["name"], "state": state}
                pod["status"] = {"phase": "Failed", "containerStatuses": [container]}

    def boot(self, node):
        """A reboot in which the kubelet deletes the slices, and the clients take their time."""
        self.down.discard(node)
        self.reboot(node)
        self._ready_since[node] = self.now().isoformat()
        self._wiped.add(node)
        self.pods_on = {name: use for name, use in self.pods_on.items() if use[0] != node}
        for name in self.clients_on(node):
            self.clients[node, name]["status"].pop("conditions", None)
            self._changed[node, name] = self.seconds

    def delete_pods_on(self, node):
        """As kubectl drain --force does."""
        for pod in self.jobs.values():
            if target_node(pod) == node:
                pod["metadata"]["deletionTimestamp"] = "now"

    def add_node(self, node, cards):
        self.nodes.add(node)
        self.boots.setdefault(node, 1)
        self.cards += cards
        for name in CLIENTS:
            self._add_client(node, name, self.seconds - 100)
        self._restart_drivers()

    def forget_node(self, node):
        self.delete_node(node)
        self.cards = [card for card in self.cards if card.node != node]
        for name in CLIENTS:
            self.clients.pop((node, name), None)
            del self._changed[node, name]

    def nodes_needing_reboot(self):
        return sorted(node for node, item in self.conditions.items() if item["status"] == "True")

    # -- DaemonSets, scheduler and kubelet

    def clients_on(self, node):
        return [name for name in CLIENTS if (node, name) in self.clients]

    def is_monitored(self, node):
        """Whether its driver could report a fault now."""
        driver = self.clients.get((node, "plugin"))
        is_running = driver and "conditions" in driver["status"] and not is_deleting(driver)
        return bool(is_running) and node not in self.down

    def live(self, role):
        return [pod for pod in self.jobs.values() if role_of(pod) == role and not has_ended(pod)]

    def _add_client(self, node, name, second):
        unique = f"{name}-{node}-{second}"
        metadata = {"name": unique, "uid": unique, "namespace": "nvidia"}
        metadata["ownerReferences"] = [OWNER | {"name": name}]
        pod = {"metadata": metadata, "spec": {"nodeName": node}, "status": {"phase": "Running"}}
        self.clients[node, name] = pod
        self._changed[node, name] = second

    def _restart_drivers(self):
        for node, name in self._changed:
            pod = self.clients.get((node, name))
            age = self.seconds - self._changed[node, name]
            if node in self.down:
                self._ready_since[node] = self.now().isoformat()
            elif pod is None:
                self._schedule_client(node, name, age)
            elif is_deleting(pod):
                if (node, name) in self.unkillable:
                    pod["status"]["containerStatuses"] = [{"state": {"running": {}}}]
                elif age >= self.stop_seconds:
                    del self.clients[node, name]
                    next(self._numbers)
            elif age >= self.start_seconds and "conditions" not in pod["status"]:
                self._start_client(node, name, age)

    def _start_client(self, node, name, age):
        cards = [card for card in self.cards if card.node == node and name == "plugin"]
        if (node, name) in self.crashing or self.lost.intersection(cards):
            if name == "plugin" and age >= 30:
                self._wiped.add(node)
            return
        ready = {"type": "Ready", "status": "True", "lastTransitionTime": self.now().isoformat()}
        self.clients[node, name]["status"]["conditions"] = [ready]
        next(self._numbers)
        for card in cards:
            self._wiped.discard(node)
            card.taint = None

    def _schedule_client(self, node, name, age):
        bound = (pod for pod in self.jobs.values() if pod["spec"].get("nodeName") == node)
        if not any(map(pauses.keeps_clients_off, bound)):
            self._add_client(node, name, self.seconds)
        elif name == "plugin" and age >= 30:
            self._wiped.add(node)

    def _slices(self):
        return (item for item in super()._slices() if item["spec"]["nodeName"] not in self._wiped)

    def _objects(self):
        found = super()._objects()
        if self.exporter_tolerations is not None:
            claim = workload("all", "node", "gpu-0", unhealthy=False, driver=DRIVER)[CLAIMS, "all"]
            claim["metadata"]["namespace"] = "nvidia"
            (result,) = claim["status"]["allocation"]["devices"]["results"]
            result |= {"adminAccess": True, "tolerations": self.exporter_tolerations}
            found[CLAIMS, "all"] = claim
        return found

    def _start(self, name, pod):
        node = target_node(pod)
        lacks_driver = name in self.claims and node in self._wiped
        if self.has_registry and node not in self.down and not lacks_driver:
            super()._start(name, pod)

    def _run_pod(self, name, pod, job):
        if target_node(pod) in self.down:
            return
        deadline = created_at(pod) + timedelta(seconds=pod["spec"]["activeDeadlineSeconds"])
        is_sleeper = role_of(pod) in ("gate", "holder", "guard", "keeper")
        if self.reset_by.get(name) in self.hanging and not has_ended(pod):
            return
        if is_deleting(pod) or has_ended(pod):
            super()._run_pod(name, pod, job)
            return
        if not is_sleeper:  # it may have ended while its node was cut off
            super()._run_pod(name, pod, job)
        if has_ended(pod):
            return
        if self.now() >= deadline:
            pod["status"] = {"phase": "Failed", "reason": "DeadlineExceeded"}
        elif pod["status"]["phase"] == "Pending" and not self.has_registry:
            state = {"waiting": {"reason": "ImagePullBackOff"}}
            pod["status"]["containerStatuses"] = [{"state": state}]
        elif is_sleeper:
            pod["status"] = {"phase": "Running"}

    # -- the client of the controller

    def create_pod(self, body, *, dry_run=False):
        spec = body["spec"]
        if spec.get("priorityClassName") == "system-node-critical":
            spec["priority"] = 2_000_001_000
        spec["containers"][0].setdefault("resources", {})["requests"] = self.default_requests
        body["metadata"]["namespace"] = self.namespace
        node = spec.get("nodeName")
        if node and not dry_run:
            if role_of(body) == "repair" and self.clients_on(node):
                self.violations.append("a reset was created beside a client")
            rivals = [] if role_of(body) in ("guard", "keeper") else self.live(role_of(body))
            if any(pod["spec"].get("nodeName") == node for pod in rivals):
                self.violations.append(f"node {node} has two pauses")
            if len(self._pods_on(node)) >= self.pod_slots:
                self.violations.append("the kubelet has killed a pod to admit one of the pause")
        return super().create_pod(body, dry_run=dry_run)

    def _pods_on(self, node):
        found = [*self.clients.values(), *(pod for pod in self.jobs.values() if not has_ended(pod))]
        return [pod for pod in found if pod["spec"].get("nodeName") == node]

    def pods_on_node(self, node):
        with self._request():
            if self.exporter_tolerations is not None and (node, "exporter") in self.clients:
                used = {"name": "all", "resourceClaimName": "all"}
                self.clients[node, "exporter"]["spec"]["resourceClaims"] = [used]
            return copied(self._pods_on(node))

    def evict_pod(self, pod):
        with self._request():
            node = pod["spec"]["nodeName"]
            name = pod["metadata"]["ownerReferences"][0]["name"]
            for card in self.cards if name == "plugin" else ():
                is_faulty = card.taint and card.taint["effect"] != "None"
                if card.node == node and is_faulty and not self._is_held(card):
                    self.violations.append(f"the restart frees {card.names}")
                if card.node == node and card in self.lost and card.taint:
                    self.violations.append(f"the driver was stopped beside the lost {card.names}")
            killed_at = self.now() + timedelta(seconds=30)
            self.clients[node, name]["metadata"]["deletionTimestamp"] = killed_at.isoformat()
            self._changed[node, name] = self.seconds
            self.stopped.append((name, self.clients_on(node)))

    def node(self, name):
        if node := super().node(name):
            node["metadata"]["labels"] = {pauses.TOPOLOGY_KEY: name}
            node["status"]["allocatable"] = {"pods": str(self.pod_slots)}
            node["spec"] = {"unschedulable": name in self.cordoned}
            ready = {"type": "Ready", "status": "Unknown" if name in self.down else "True"}
            ready["lastTransitionTime"] = self._ready_since.get(name, "2025-01-01T00:00:00Z")
            node["status"]["conditions"] = list(filter(None, [ready, self.conditions.get(name)]))
        return node

    def all_nodes(self):
        return [self.node(name) for name in self.nodes]

    def set_node_condition(self, name, _version, condition):
        with self._request():
            next(self._numbers)
            self.conditions[name] = condition
            if condition["status"] == "True":
                self.reboot_requests.append((condition["message"].split()[1], self.boots[name]))
            if len(self.nodes.intersection(self.nodes_needing_reboot())) > self.max_rebooting_nodes:
                self.violations.append(
                    f"too many nodes ask for a reboot: {self.nodes_needing_reboot()}"
                )
