"""Starts a cluster: record, certificates, etcd and API server, the other components, the node.

If the start fails or is interrupted, everything is removed. If the process is killed, its remains
are removed by ``down``, or by the next start of a cluster with the same name.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from contextlib import AbstractContextManager

from . import (
    build,
    control_plane,
    images,
    locks,
    network,
    node_setup,
    packages,
    paths,
    record,
    teardown,
    versions,
)
from .cluster import Cluster
from .errors import ApiError, ClusterError, StartFailed, Unavailable
from .polling import DeadlineExceeded, wait_for
from .progress import Progress
from .record import Options, Record

ATTEMPTS = 3
"""Attempts to start when another process takes a port."""


def up(options: Options, progress: Progress, *, owner: int | None = None) -> Cluster:
    """Start a cluster and return it when it is ready.

    If a cluster with the same name and options is running, it is returned. The cluster is removed
    when the process with the pid ``owner`` ends.

    Raises :class:`StartFailed` with the log of the component that failed, and any other
    :class:`ClusterError`.
    """
    options = options.checked()
    binaries = provide(options, progress)
    with _locked(options.name, progress):
        if found := record.load(options.name):
            running = Cluster(found)
            if running.healthy():
                if found.options == options:
                    return running
                raise ClusterError(
                    f"cluster {options.name} is up with other options: take it down first"
                )
        if paths.run_folder(options.name).exists():
            progress.say(f"cluster {options.name}: removing the files of an earlier run")
            teardown.remove(options.name, progress)
        for attempt in range(1, ATTEMPTS + 1):
            try:
                return _start(options, binaries, progress, owner)
            except StartFailed as error:
                _clear(options.name, progress)
                if attempt == ATTEMPTS or "address already in use" not in str(error):
                    raise
                progress.say("another process took a port, trying other ports")
            except BaseException:
                _clear(options.name, progress)
                raise
        raise AssertionError("not reached")


def upgrade(cluster: Cluster, version: str, progress: Progress) -> None:
    """Restart one component after the other in a newer version, the API server first."""
    content = cluster.record
    content.options = dataclasses.replace(content.options, version=version).checked()
    content.binaries = provide(content.options, progress)
    cluster.version = content.options.version
    for component in (name for name in versions.COMPONENTS if name in content.commands):
        with progress.step(f"cluster {cluster.name}: {component} {cluster.version}"):
            cluster.stop_component(component)
            content.commands[component] = [
                content.program(component)
                if word.endswith(f"/{component}") and "=" not in word
                else word
                for word in content.commands[component]
            ]
            content.save()
            cluster.start_component(component)
    if cluster.node:
        cluster.node.start_kubelet()


def down(name: str, progress: Progress) -> None:
    """Remove the cluster ``name``, whatever its state is; does nothing if there is none."""
    with _locked(name, progress):
        teardown.remove(name, progress)


def provide(options: Options, progress: Progress) -> dict[str, str]:
    """Install and build what the cluster needs; returns the folders with programs by module."""
    if options.node and (reason := node_setup.unavailable()):
        raise Unavailable(reason)
    packages.ensure(packages.FOR_NODE if options.node else packages.FOR_CONTROL_PLANE, progress)
    modules = control_plane.modules(versions.find(options.version))
    return {module: str(build.ensure(module, progress)) for module in modules}


def _locked(name: str, progress: Progress) -> AbstractContextManager[None]:
    paths.check_name(name)
    text = f"cluster {name}: waiting for another run that starts or stops it"
    return locks.held(f"cluster-{name}", seconds=300, waiting=lambda: progress.say(text))


def _clear(name: str, progress: Progress) -> None:
    """Remove the cluster after a failed start, without hiding the first error."""
    try:
        teardown.remove(name, progress)
    except ClusterError as error:
        progress.say(str(error))


def _start(
    options: Options, binaries: dict[str, str], progress: Progress, owner: int | None
) -> Cluster:
    paths.make_run_folder(options.name)
    content = Record(options, binaries)
    content.layout.create()
    content.save()
    _reserve(content)
    cluster = Cluster(content)
    if owner is not None:
        cluster.watch(owner)
    authority = control_plane.write_credentials(content)
    control_plane.write_configuration(content)
    content.commands = control_plane.commands(content)
    if options.node:
        content.commands |= node_setup.prepare(content, authority)
    content.save()
    _start_control_plane(cluster, progress)
    if options.node:
        _start_node(cluster, progress)
    content.ready = True
    content.save()
    return cluster


def record_machine(content: Record) -> None:
    """Record what the removal of the last node restores: the state before the first one."""
    others = record.with_node(besides=content.options.name)
    first = others[0] if others else None
    content.kernel_settings = first.kernel_settings if first else network.kernel_settings()
    content.host_folders = first.host_folders if first else node_setup.absent_host_folders()
    content.save()


def _reserve(content: Record) -> None:
    """Choose ports and create the network of a node; changes to undo are recorded first."""
    content.address = network.LOOPBACK
    if content.options.node:
        record_machine(content)
        # Other starts must not choose the same network.
        with locks.held("network", seconds=60):
            made = network.add_node(content.options.name)
        content.address, content.node_address, content.pods = made.machine, made.node, made.pods
    ports = network.free_ports(len(control_plane.PORTS))
    content.ports = dict(zip(control_plane.PORTS, ports, strict=True))
    content.url = f"https://{content.address}:{content.ports['kube-apiserver']}"
    content.save()


def _start_control_plane(cluster: Cluster, progress: Progress) -> None:
    options = cluster.record.options
    with progress.step(f"cluster {cluster.name}: API server {options.version} at {cluster.url}"):
        cluster.spawn("etcd")
        cluster.spawn("kube-apiserver")
        if options.node:
            cluster.spawn("containerd")
        cluster.wait_ready("kube-apiserver")
    rest = [name for name in record.OPTIONAL if name in cluster.record.commands]
    if rest:
        with progress.step(f"cluster {cluster.name}: {' and '.join(rest)}"):
            cluster.start_component(*rest)
    if "kube-controller-manager" in rest and options.controllers == "*":
        # Until it exists, pods without a service account of their own are rejected.
        _await(
            lambda: bool(cluster.api("GET", "/api/v1/namespaces/default/serviceaccounts/default")),
            "the service account of the default namespace",
        )


def _start_node(cluster: Cluster, progress: Progress) -> None:
    machine = cluster.require_node()
    with progress.step(f"cluster {cluster.name}: containerd and its images"):
        cluster.wait_ready("containerd")
        for archive in images.ensure():
            machine.import_image(archive)
    with progress.step(f"cluster {cluster.name}: kubelet, node {machine.name}"):
        rest = [name for name in ("kubelet", "kube-proxy") if name in cluster.record.commands]
        cluster.start_component(*rest)
        try:
            _await(machine.ready, f"node {machine.name} ready")
        except DeadlineExceeded as error:
            raise StartFailed(f"{error}; the kubelet's log:\n{cluster.tail('kubelet')}") from error


def _await(probe: Callable[[], bool], what: str) -> None:
    wait_for(what, probe, 90, forgiving=(OSError, ApiError))
