"""The NRI plugin: a container runs on its claimed CPUs, or else on those that nobody has."""

from collections.abc import Callable, Collection, Sequence

from dra_driver import api

from . import nri_pb2 as pb

#: The plugin gives this annotation to each container that it has pinned.
PINNED = "cpus.example.com/pinned"
#: The hook's input is the state of the container, with its annotations.
_CHECK = f"""
grep -qF '"{PINNED}"' && exit
echo "the driver has not pinned this container to CPU $CLAIMED_CPU; see the driver's log" >&2
exit 1
"""


def hook(claim_uid: str, cpu: int) -> api.Hook:
    """Tells the plugin that a container has this CPU, and fails if the plugin has not seen it.

    A pod can give itself any variable, mount or annotation, but no hook.
    """
    env = {"PATH": "/usr/bin:/bin", "CLAIM_UID": claim_uid, "CLAIMED_CPU": str(cpu)}
    return api.Hook("createRuntime", "/bin/sh", ("sh", "-c", _CHECK), env, timeout=30)


class Pinning:
    """Needs no files: on each connection the runtime lists the containers with their hooks."""

    def __init__(
        self,
        cpus: Collection[int],
        is_prepared: Callable[[str], bool],
        resync: Callable[[], None],
    ) -> None:
        self._cpus = set(cpus)
        self._is_prepared = is_prepared
        self._resync = resync
        #: The claimed CPUs of each container, by its ID. Most have none.
        self._claimed: dict[str, set[int]] = {}
        #: containerd can lose the update of a container that it is still creating or starting.
        self._starting: set[str] = set()
        self._updated_while_starting: set[str] = set()

    def synchronize(self, containers: Sequence[pb.Container]) -> Sequence[pb.ContainerUpdate]:
        alive = [each for each in containers if each.state != pb.CONTAINER_STOPPED]
        self._claimed = {each.id: self._claimed_cpus(each) for each in alive}
        self._starting = {each.id for each in alive if each.state == pb.CONTAINER_CREATED}
        self._updated_while_starting.clear()
        return self._update(self._claimed)

    def create_container(self, container: pb.Container) -> pb.CreateContainerResponse:
        neighbours = self._without_claim()
        self._claimed[container.id] = self._claimed_cpus(container)
        self._starting.add(container.id)
        response = pb.CreateContainerResponse()
        response.adjust.linux.resources.cpu.cpus = self._cpuset(container.id)
        if self._claimed[container.id]:
            response.adjust.annotations[PINNED] = "true"
            response.update.extend(self._update(neighbours))
        return response

    def post_start_container(self, container: pb.Container) -> None:
        self._starting.discard(container.id)
        if container.id in self._updated_while_starting:
            self._resync()

    def stop_container(self, container: pb.Container) -> Sequence[pb.ContainerUpdate]:
        self._starting.discard(container.id)
        self._updated_while_starting.discard(container.id)
        released = self._claimed.pop(container.id, None)
        return self._update(self._without_claim()) if released else []

    def _claimed_cpus(self, container: pb.Container) -> set[int]:
        cpus = set()
        for each in container.hooks.create_runtime:
            env = dict(variable.split("=", 1) for variable in each.env if "=" in variable)
            if env.keys() >= {"CLAIM_UID", "CLAIMED_CPU"} and self._is_prepared(env["CLAIM_UID"]):
                cpus.add(int(env["CLAIMED_CPU"]))
        return cpus

    def _without_claim(self) -> list[str]:
        return [container_id for container_id, cpus in self._claimed.items() if not cpus]

    def _cpuset(self, container_id: str) -> str:
        cpus = self._claimed[container_id] or self._cpus.difference(*self._claimed.values())
        return ",".join(map(str, sorted(cpus)))

    def _update(self, container_ids: Collection[str]) -> list[pb.ContainerUpdate]:
        self._updated_while_starting |= self._starting.intersection(container_ids)
        updates = []
        for container_id in container_ids:
            # It may have ended meanwhile.
            update = pb.ContainerUpdate(container_id=container_id, ignore_failure=True)
            update.linux.resources.cpu.cpus = self._cpuset(container_id)
            updates.append(update)
        return updates
