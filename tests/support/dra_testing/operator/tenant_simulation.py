"""Random histories of network disks and their tenants, with the real attachment controller.

The scheduler, the kubelets and the storage array are models, in simulated time. Each tenant writes
its name to its disks every second. While it has its claim, it must never read another name (a
*leak*), and never miss its own (a *loss*). A node prepares a disk for a tenant only after it has
unprepared the previous one, as the driver framework does. The caches of nodes are not modelled.
"""

import enum
import math
import random
from collections import Counter
from dataclasses import dataclass, field

from dra_operator.api import Attachment, AttachProgress, RetryLater
from dra_testing.operator.attaching_simulation import (
    FAILED,
    READY,
    SimulationHarness,
    device,
    result,
)

DISKS = ("disk-0", "disk-1", "disk-2")
NODES = ("node-1", "node-2")


class Unprepare(enum.Enum):
    """How the driver's ``unprepare`` wipes a disk. The attacher's ``detach`` always wipes."""

    THROUGH_THE_CONNECTION = "through the node's connection, as the manual says"
    WHEREVER_IT_IS = "through the array, wherever the disk is"
    NOT_AT_ALL = "not at all"


@dataclass
class Disk:
    attachment: Attachment | None = None
    #: Whether the node can reach it. A detach cuts the node off first.
    is_exported: bool = False
    #: Counts the connections. A pod cannot use a later one than it has started with.
    connection: int = 0
    #: When the array's wipe ends. It goes on in the background, whatever is called meanwhile.
    wiped_at: float = math.inf
    is_wiped: bool = False
    #: The claims whose data it has.
    data: set[str] = field(default_factory=set)

    def is_on(self, node):
        return self.is_exported and self.attachment.node == node


class Array:
    """An attacher that trusts the operator not to call ``attach`` during a detach.

    A call can fail, or take effect after its timeout. As in the operator, no other call for the
    same disk and owner gets through until then.
    """

    EXTERNAL_CONDITIONS = ()

    def __init__(self, history):
        self._history = history
        self._random = history.random
        self.disks = {name: Disk() for name in DISKS}
        #: By disk and owner: when the late call takes effect, and its effect.
        self._late_calls = {}

    def tick(self):
        for disk in self.disks.values():
            if self._history.now >= disk.wiped_at:
                disk.data.clear()
                disk.wiped_at = math.inf
                disk.is_wiped = True
        self.finish_late_calls(self._history.now)

    def finish_late_calls(self, until):
        for key, (due_at, effect) in list(self._late_calls.items()):
            if due_at <= until:
                del self._late_calls[key]
                effect()

    def _call(self, where, owner, effect):
        chance = self._random.random()
        if (where, owner) in self._late_calls or chance < 0.05:
            raise RetryLater("no response")
        if chance < 0.07:
            self._history.count["late calls"] += 1
            self._late_calls[where, owner] = self._history.now + self._random.randint(1, 30), effect
            raise RetryLater("timeout")
        return effect()

    def attach(self, request, timeout):
        if not self._call(request.device, request.owner, lambda: self._attach(request)):
            raise RetryLater("attached for another claim")
        return AttachProgress(True)

    def _attach(self, request):
        disk = self.disks[request.device.device]
        if disk.attachment and disk.attachment.owner != request.owner:
            return False
        wanted = Attachment(request.device, request.node, request.owner)
        if disk.attachment != wanted or not disk.is_exported:
            disk.attachment = wanted
            disk.is_exported = True
            disk.is_wiped = False
            disk.connection += 1
        return True

    def verify(self, request, timeout):
        pass

    def detach(self, where, owner, timeout):
        return AttachProgress(self._call(where, owner, lambda: self._detach(where, owner)))

    def _detach(self, where, owner):
        disk = self.disks[where.device]
        if disk.attachment is None or disk.attachment.owner != owner:
            return True
        if disk.is_exported:
            disk.is_exported = False
            seconds = self._random.choice((0, 0, 3, 25, 80))
            self._history.count["slow wipes"] += seconds > 10
            disk.wiped_at = self._history.now + seconds
        if disk.is_wiped:
            disk.attachment = None
        return disk.is_wiped

    def list_attachments(self, timeout):
        return [disk.attachment for disk in self.disks.values() if disk.attachment]


@dataclass(eq=False)
class Pod:
    claim: str
    uid: str
    node: str
    disks: list[str]
    is_monitor: bool
    is_allocated: bool = True
    is_bound: bool = False
    is_running: bool = False
    has_written: bool = False
    stops_at: float = math.inf
    #: The connection of each disk, from when its node has prepared the claim.
    connections: dict[str, int] = field(default_factory=dict)


class History:
    """One random history. ``problems`` has its leaks and losses, and ``count`` what happened."""

    def __init__(self, seed, unprepare=Unprepare.THROUGH_THE_CONNECTION):
        self.random = random.Random(seed)
        self.count = Counter()
        self.problems = set()
        self._unprepare = unprepare
        self._harness = SimulationHarness()
        self._server = self._harness.server
        self._array = self._harness.fabric = Array(self)
        self._harness.restart()
        self._pods = []
        #: The claims that are deallocated, and that a new pod can use again.
        self._idle_claims = []
        self._cut_off_until = dict.fromkeys(NODES, 0)

    @property
    def now(self):
        return self._harness.clock.seconds

    def run(self, seconds=300):
        disturbances = {
            self._start_tenant: 30,
            self._start_monitor: 2,
            self._delete_pod: 12,
            self._cut_off_node: 2,
            self._restart_operator: 2,
            self._delay_events: 3,
            self._harness.delayed.clear: 15,
            self._array.tick: 34,
        }
        for _ in range(seconds):
            self.random.choices(list(disturbances), disturbances.values())[0]()
            self._harness.run(1)
            self._array.tick()
            for pod in list(self._pods):
                self._schedule(pod)
                if self._is_connected(pod.node):
                    self._run_kubelet(pod)
                if pod.is_running and not pod.is_monitor:
                    self._use_disks(pod)
        return self

    # -- users and faults

    def _allocated(self):
        return [pod for pod in self._pods if pod.is_allocated]

    def _is_connected(self, node):
        return self.now >= self._cut_off_until[node]

    def _free_disks(self):
        """The scheduler sometimes has not seen the taints yet."""
        taken = {name for pod in self._allocated() if not pod.is_monitor for name in pod.disks}
        if self.random.random() < 0.9:
            taken |= {taint.device.device for taint in self._server.rules.values()}
        return [name for name in DISKS if name not in taken]

    def _start_tenant(self):
        disks = self._free_disks()[: self.random.choice((1, 1, 2))]
        if disks:
            self._allocate(disks, is_monitor=False)

    def _start_monitor(self):
        if sum(pod.is_monitor for pod in self._allocated()) < 2:
            self._allocate([self.random.choice(DISKS)], is_monitor=True)

    def _allocate(self, disks, *, is_monitor):
        attachment = self._array.disks[disks[0]].attachment
        node = self.random.choice((*NODES, attachment.node) if attachment else NODES)
        if not self._is_connected(node):
            return
        self.count["allocations"] += 1
        claim = f"claim-{self.count['allocations']}"
        if self._idle_claims and not is_monitor and self.random.random() < 0.5:
            self.count["claims used again"] += 1
            claim = self._idle_claims.pop()
        results = [result(name, admin=is_monitor) for name in disks]
        uid = self._server.allocate(claim, *results, node=node)
        self._pods.append(Pod(claim, uid, node, disks, is_monitor))

    def _deallocate(self, pod):
        pod.is_allocated = False
        if pod.is_monitor or self.random.random() < 0.5:
            self._server.delete_claim(pod.uid)
        else:
            self._server.deallocate(pod.uid)
            self._idle_claims.append(pod.claim)

    def _delete_pod(self):
        if not self._allocated():
            return
        pod = self.random.choice(self._allocated())
        if pod.is_monitor and self.random.random() < 0.7:
            return
        # The kubelet gives even a force-deleted pod a few seconds.
        pod.stops_at = min(pod.stops_at, self.now + self.random.choice((0, 2, 2, 10)))
        is_forced = self.random.random() < 0.3 or not self._is_connected(pod.node)
        if is_forced or not pod.is_bound:
            self.count["forced deletions"] += pod.is_bound
            self._deallocate(pod)

    def _cut_off_node(self):
        self._cut_off_until[self.random.choice(NODES)] = self.now + self.random.randint(5, 90)

    def _restart_operator(self):
        """A tenant may get disks while the operator is down."""
        self._array.finish_late_calls(math.inf)
        self._start_tenant()
        self._harness.restart()

    def _delay_events(self):
        uids = [pod.uid for pod in self._allocated()]
        self._harness.delayed.update(uid for uid in uids if self.random.random() < 0.5)

    # -- scheduler, kubelet and pod

    def _schedule(self, pod):
        if pod.is_bound or not pod.is_allocated:
            return

        def are_true(condition):
            return [self._server.status(pod.uid, device(d), condition) == "True" for d in pod.disks]

        pod.is_bound = all(are_true(READY))
        if any(are_true(FAILED)):
            pod.stops_at = self.now
            self._deallocate(pod)

    def _run_kubelet(self, pod):
        if self.now >= pod.stops_at:
            self._stop(pod)
        elif pod.is_bound and not pod.connections and self._can_prepare(pod):
            pod.connections = {name: self._array.disks[name].connection for name in pod.disks}
            pod.is_running = True
            self.count["monitors" if pod.is_monitor else f"tenants of {len(pod.disks)}"] += 1

    def _can_prepare(self, pod):
        if not all(self._array.disks[name].is_on(pod.node) for name in pod.disks):
            return False
        tenants = [other for other in self._pods if other.node == pod.node and not other.is_monitor]
        prepared = {name for tenant in tenants for name in tenant.connections}
        return pod.is_monitor or prepared.isdisjoint(pod.disks)

    def _stop(self, pod):
        pod.is_running = False
        if pod.connections and not pod.is_monitor:
            if self.random.random() < 0.6:
                return  # unprepare is slow, or has failed and is repeated
            for name in pod.disks:
                self._wipe_from_node(self._array.disks[name], pod.node)
        self._pods.remove(pod)
        if pod.is_allocated:
            self._deallocate(pod)

    def _wipe_from_node(self, disk, node):
        if self._unprepare is Unprepare.NOT_AT_ALL:
            return
        if self._unprepare is Unprepare.WHEREVER_IT_IS or disk.is_on(node):
            disk.data.clear()

    def _use_disks(self, pod):
        for name in pod.disks:
            disk = self._array.disks[name]
            can_reach = disk.is_on(pod.node) and disk.connection == pod.connections[name]
            if pod.is_allocated and disk.data - {pod.claim}:
                self.problems.add(f"leak to {pod.claim} on {name}")
            if pod.is_allocated and pod.has_written and not (can_reach and pod.claim in disk.data):
                self.problems.add(f"loss of {pod.claim} on {name}")
            if can_reach:
                disk.data.add(pod.claim)
        pod.has_written = True
