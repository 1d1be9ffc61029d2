"""A sandbox's node with boards that keep state, and the tenants who write to them.

Scheduler and kubelet are the sandbox's, so they have the faults of its Kubernetes version.
"""

from __future__ import annotations

import itertools
import re
import shlex
from dataclasses import dataclass

from dra_testing.objects import builders, pods
from dra_testing.programs.command_line import dra
from dra_testing.sample_drivers import stateful_driver
from dra_testing.sample_drivers.stateful_driver import BOARDS, NAME, StatefulDriver
from testcluster.api import Api
from testcluster.polling import wait_for

NODE = "node-1"
_PODS = "/api/v1/namespaces/default/pods"
#: A driver that has a device on the node, but does not run. Its claim keeps a pod from starting.
_ABSENT = "absent.example.com"
_ADVICE = re.compile(r"dra (state repair --unprepare (\S+) --yes \S+ --cdi-dir=[^\s;,]+)")


@dataclass(eq=False)
class Tenant:
    """A pod that has not been deleted."""

    pod: str
    claim: str
    #: The board to which the pod has written since the node last booted.
    board: str = ""


class StatefulNode:
    def __init__(self, sandbox, folder, rng):
        self.sandbox, self.folder, self.rng = sandbox, folder, rng
        self.tenants: list[Tenant] = []
        self._api = Api(sandbox.url)
        self._numbers = itertools.count(1)
        #: Claims that the kubelet may unprepare under a running pod, whatever the driver does.
        self._unprotected: set[str] = set()
        for board in BOARDS:
            (folder / board).mkdir()
        labels = {"resource.kubernetes.io/admin-access": "true"}
        metadata = {"name": "default", "labels": labels}
        sandbox.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
        sandbox.apply(builders.device_class(NAME, NAME), builders.device_class(_ABSENT, _ABSENT))
        sandbox.apply(builders.resource_slice(NODE, {"name": "absent"}, driver=_ABSENT))
        sandbox.apply(builders.claim("absent", builders.request("r", _ABSENT)))
        timers = ("--claim-timeout=0.5", "--orphan-interval=0.5")
        sandbox.run_driver(NODE, StatefulDriver, {"folder": str(folder)}, arguments=timers)
        wait_for("the boards are published", self.taints, 60.0)

    def note(self, *words):
        stateful_driver.note(self.folder, *words)

    def history(self):
        return (self.folder / "history").read_text()

    def taints(self):
        slices = [s for s in self.sandbox.objects("ResourceSlice") if s["spec"]["driver"] == NAME]
        devices = [device for item in slices for device in item["spec"].get("devices", ())]
        return {device["name"]: device.get("taints", []) for device in devices}

    # -- promises

    def check(self):
        """Let the pods that have started write, and make sure that the others have their data."""
        running = set()
        for pod in self.sandbox.objects("Pod"):
            if any(c.get("ready") for c in pod["status"].get("containerStatuses", ())):
                running.add(pod["metadata"]["name"])
        for tenant in self.tenants:
            if tenant.claim in self._unprotected or tenant.claim.startswith("monitor"):
                continue
            if not tenant.board and tenant.pod in running:
                self._write(tenant)
            if tenant.board:
                assert (self.folder / tenant.board / tenant.pod).exists(), f"{tenant} lost its data"
                mode = self.folder / f"{tenant.board}.switched"
                assert mode.exists(), f"the board of {tenant} is not switched"

    def _write(self, tenant):
        allocation = self.sandbox.get("ResourceClaim", tenant.claim)["status"]["allocation"]
        tenant.board = allocation["devices"]["results"][0]["device"]
        self.note("runs", tenant.board, tenant.claim, tenant.pod)
        memory = self.folder / tenant.board
        writers = {file.read_text() for file in memory.iterdir()}
        assert writers <= {tenant.claim}, f"{tenant} gets the data of {writers}"
        (memory / tenant.pod).write_text(tenant.claim)

    # -- pods

    def pod_comes(self):
        if len({tenant.claim for tenant in self.tenants}) <= len(BOARDS):
            self._add_claim(f"claim-{next(self._numbers)}")

    def monitor_comes(self):
        self._add_claim(f"monitor-{next(self._numbers)}", adminAccess=True)

    def _add_claim(self, name, **fields):
        request = builders.request("r", NAME)
        request["exactly"] |= fields
        self.sandbox.apply(builders.claim(name, request))
        self.tenants.append(Tenant(self._add_pod(name), name))

    def _add_pod(self, *claims):
        name = f"pod-{next(self._numbers)}"
        self.note("created", name, *claims)
        sources = {claim: {"resourceClaimName": claim} for claim in claims}
        self.sandbox.apply(pods.sleeping_pod(name, sources, {"a": claims}))
        return name

    def pod_joins(self):
        if self.tenants:
            claim = self.rng.choice(self.tenants).claim
            self.tenants.append(Tenant(self._add_pod(claim), claim))

    def pod_joins_and_never_starts(self):
        """Up to Kubernetes 1.36, its deletion makes the kubelet unprepare the shared claim."""
        if running := [tenant for tenant in self.tenants if tenant.board]:
            pod = self._add_pod(self.rng.choice(running).claim, "absent")
            wait_for("the kubelet or the scheduler has refused it", lambda: self._has_failed(pod))
            self._delete(pod)

    def _has_failed(self, pod):
        return any(event.startswith("Failed") for event in self.sandbox.events(pod))

    def pod_ends(self):
        if self.tenants:
            self.end(self.rng.choice(self.tenants))

    def end(self, tenant):
        self.tenants.remove(tenant)
        self._delete(tenant.pod)

    def pod_is_replaced(self):
        if self.tenants:
            tenant = self.rng.choice(self.tenants)
            self.end(tenant)
            self.tenants.append(Tenant(self._add_pod(tenant.claim), tenant.claim))

    def pod_is_deleted_by_force(self):
        if self.tenants:
            tenant = self.tenants.pop(self.rng.randrange(len(self.tenants)))
            if self.sandbox.version.startswith("1.36"):
                self._unprotected.add(tenant.claim)
            self._delete(tenant.pod, "?gracePeriodSeconds=0")

    def _delete(self, pod, query=""):
        self.note("deleted", pod, query)
        self._api.ok("DELETE", f"{_PODS}/{pod}{query}")

    # -- the node

    def driver_is_killed(self):
        self.sandbox.restart_driver(NODE, kill=True)

    def node_reboots(self):
        self.sandbox.stop_driver(NODE, kill=True)
        self.check()
        for mode in self.folder.glob("*.switched"):
            mode.unlink()
        for tenant in self.tenants:
            tenant.board = ""
        self.sandbox.reboot(NODE)

    def call_hangs(self):
        return (self.folder / "hung").exists()

    def run_commands_of_events(self):
        """Follow the advice for each claim whose unprepare the driver has given up."""
        checkpoints = self.sandbox.node(NODE).plugins / NAME / "claims"
        for command, uid in set(_ADVICE.findall("\n".join(self.sandbox.events(NODE)))):
            if (checkpoints / f"{uid}.hung").exists():
                self.note("repair", uid, dra(*shlex.split(command)).status)
