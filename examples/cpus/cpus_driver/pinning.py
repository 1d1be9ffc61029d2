"""The NRI plugin that pins each container to its claimed CPUs, or else to the unclaimed ones."""

import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from dra_driver import api

from . import nri
from . import nri_pb2 as pb

#: How long a container waits for another one to start, since a failed start may go unreported.
_START_SECONDS = 10
#: The plugin gives this annotation to each container that it has pinned.
PINNED = "cpus.example.com/pinned"
#: JSON allows a backslash before a slash, and crun 1.28 writes one.
_PINNED_ESCAPED = PINNED.replace("/", r"\/")
#: The hook's input is the state of the container, with its annotations.
_CHECK = f"""
grep -qF -e '"{PINNED}"' -e '"{_PINNED_ESCAPED}"' && exit
echo "the driver has not pinned this container to CPU $CLAIMED_CPU; see the driver's log" >&2
exit 1
"""


def hook(claim_uid: str, cpu: int) -> api.Hook:
    """Returns the hook that tells the plugin which CPU a container has claimed.

    The hook fails the container's start unless the plugin has pinned it. It cannot be forged: a pod
    can give itself any variable, mount or annotation, but no hook.
    """
    env = {"PATH": "/usr/bin:/bin", "CLAIM_UID": claim_uid, "CLAIMED_CPU": str(cpu)}
    return api.Hook("createRuntime", "/bin/sh", ("sh", "-c", _CHECK), env, timeout=30)


@dataclass
class _Container:
    #: Its claimed CPUs, each with the UID of the claim. Most containers have none.
    claimed: set[tuple[int, str]]
    #: When it was created, or None once it has started. Until then, containerd can lose updates.
    starting_since: float | None = None
    was_updated: bool = False
    #: The cpuset that was last sent to the runtime.
    cpuset: str = ""


class Pinning:
    """Tracks the node's containers, and computes the cpuset of each.

    It needs no files, because on each connection the runtime lists the containers with their hooks.
    """

    def __init__(self, cpus: Collection[int], is_prepared: Callable[[str], bool]) -> None:
        self._cpus = set(cpus)
        self._is_prepared = is_prepared
        self._containers: dict[str, _Container] = {}
        #: When each CPU was reserved for its claim. The entry stays if the container is rejected.
        self._taken: dict[tuple[int, str], float] = {}

    def synchronize(self, containers: Sequence[pb.Container]) -> Sequence[pb.ContainerUpdate]:
        self._containers.clear()
        self._taken.clear()
        now = time.monotonic()
        for container in containers:
            if container.state != pb.CONTAINER_STOPPED:
                starting_since = now if container.state == pb.CONTAINER_CREATED else None
                self._containers[container.id] = _Container(
                    self._take_cpus(container), starting_since
                )
        return self._updates()

    def create_container(self, container: pb.Container) -> pb.CreateContainerResponse:
        """Pin a new container, and move the other containers off the CPUs that it has claimed."""
        new = _Container(self._take_cpus(container), time.monotonic())
        if new.claimed:
            self._check_neighbours(max(self._taken[key] for key in new.claimed))
        response = pb.CreateContainerResponse(update=self._updates())
        new.cpuset = self._cpuset(new)
        response.adjust.linux.resources.cpu.cpus = new.cpuset
        if new.claimed:
            response.adjust.annotations[PINNED] = "true"
        self._containers[container.id] = new
        return response

    def post_start_container(self, container: pb.Container) -> None:
        """Note that a container has started, so that updates now reach it."""
        if started := self._containers.get(container.id):
            started.starting_since = None
            if started.was_updated:
                started.cpuset = ""  # the next answer repeats the update

    def stop_container(self, container: pb.Container) -> Sequence[pb.ContainerUpdate]:
        """Release a container's CPUs, unless another container of the claim still uses them."""
        if stopped := self._containers.pop(container.id, None):
            still_claimed = {key for other in self._containers.values() for key in other.claimed}
            for key in stopped.claimed - still_claimed:
                self._taken.pop(key, None)
        return self._updates()

    def _take_cpus(self, container: pb.Container) -> set[tuple[int, str]]:
        """Reserve the CPUs that a container's hooks name, and return each with its claim's UID."""
        claimed = set()
        for oci_hook in container.hooks.create_runtime:
            env = dict(variable.split("=", 1) for variable in oci_hook.env if "=" in variable)
            if env.keys() >= {"CLAIM_UID", "CLAIMED_CPU"} and self._is_prepared(env["CLAIM_UID"]):
                claimed.add((int(env["CLAIMED_CPU"]), env["CLAIM_UID"]))
        now = time.monotonic()
        for key in claimed:
            self._taken.setdefault(key, now)
        return claimed

    def _check_neighbours(self, taken_at: float) -> None:
        """Raise Rejected while an older container is still starting on the claimed CPUs.

        Containers created after `taken_at` never had these CPUs, so even on a busy node the wait
        ends.
        """
        overdue = time.monotonic() - _START_SECONDS
        for other in self._containers.values():
            if other.claimed or other.starting_since is None:
                continue
            if overdue < other.starting_since < taken_at:
                raise nri.Rejected("waiting for a container that is starting on the claimed CPUs")

    def _cpuset(self, container: _Container) -> str:
        """Returns the container's claimed CPUs, or else all unclaimed ones, as in `0,2,3`."""
        shared = self._cpus - {cpu for cpu, _ in self._taken}
        claimed = {cpu for cpu, _ in container.claimed}
        return ",".join(map(str, sorted(claimed or shared)))

    def _updates(self) -> list[pb.ContainerUpdate]:
        """Returns an update for each container whose cpuset has changed, and records it as sent."""
        for cpu, claim in list(self._taken):
            if not self._is_prepared(claim):  # its container was rejected, or failed to start
                del self._taken[cpu, claim]
        updates = []
        for container_id, container in self._containers.items():
            cpuset = self._cpuset(container)
            if container.cpuset != cpuset:
                # The container may have ended meanwhile, so the update may fail.
                update = pb.ContainerUpdate(container_id=container_id, ignore_failure=True)
                update.linux.resources.cpu.cpus = cpuset
                container.cpuset = cpuset
                container.was_updated = True
                updates.append(update)
        return updates
