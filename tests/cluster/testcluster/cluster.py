"""A running cluster: its API and its components."""

from __future__ import annotations

import functools
import json
import os
import re
import ssl
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from . import (
    control_plane,
    kubeconfig,
    network,
    node_setup,
    packages,
    processes,
    record,
    teardown,
    versions,
)
from .api import Api
from .errors import ApiError, ClusterError, StartFailed
from .node import Node
from .pki import Authority
from .polling import DeadlineExceeded, wait_for
from .record import Record

KUBECTL_SECONDS = 120.0

_POLLED = {
    "event": "/api/v1/namespaces/{}/events",
    "pod": "/api/v1/namespaces/{}/pods",
    "resourceclaim": "/apis/resource.k8s.io/v1/namespaces/{}/resourceclaims",
    "resourceslice": "/apis/resource.k8s.io/v1/resourceslices",
}


class Cluster:
    """A cluster: its folder ``run``, an administrator's ``kubeconfig``, and its real ``node``."""

    def __init__(self, content: Record) -> None:
        self.record = content
        self.layout = content.layout
        self.name = content.options.name
        self.run = content.layout.run
        self.url = content.url
        self.version = content.options.version
        self.kubeconfig = content.layout.kubeconfigs / "admin"
        self.node = Node(self) if content.options.node else None

    @property
    def authority(self) -> Authority:
        """The certificate authority of the cluster."""
        return Authority(self.layout.pki)

    # -- API

    def api(self, method: str, path: str, body: Any = None, *, patch: str = "merge") -> Any:
        """One JSON call as administrator; see :meth:`.api.Api.ok`."""
        return self.client.ok(method, path, body, patch=patch)

    @functools.cached_property
    def client(self) -> Api:
        """Requests as administrator."""
        pki = self.layout.pki
        tls = ssl.create_default_context(cafile=str(pki / "ca.crt"))
        tls.load_cert_chain(pki / "admin.crt", pki / "admin.key")
        return Api(self.url, tls)

    def apply(self, *files: Path) -> None:
        """``kubectl apply`` of these files."""
        self.kubectl("apply", *(f"--filename={file}" for file in files))

    def kubectl(
        self,
        *arguments: str,
        input: str | None = None,  # noqa: A002 - as subprocess.run calls it
        check: bool = True,
        kubeconfig: Path | None = None,
    ) -> str:
        """Run kubectl like :func:`.processes.output`. ``kubeconfig`` is another user's."""
        command = self.kubectl_command(*arguments, kubeconfig=kubeconfig)
        return processes.output(command, check=check, text=input or "", timeout=KUBECTL_SECONDS)

    def kubectl_command(self, *arguments: str, kubeconfig: Path | None = None) -> list[str]:
        """The command line for ``kubectl ARGUMENTS``."""
        return [
            self.record.program("kubectl"),
            f"--kubeconfig={kubeconfig or self.kubeconfig}",
            f"--cache-dir={self.run / 'kubectl-cache'}",
            *arguments,
        ]

    def kubectl_json(self, *arguments: str) -> Any:
        """What ``kubectl ARGUMENTS -o json`` prints, decoded.

        A plain ``get`` of what tests poll is sent as a request: each start of kubectl is costly.
        """
        namespace, words = "default", arguments
        if arguments[0] == "-n":
            namespace, words = arguments[1], arguments[2:]
        match words:
            case ("get", kind, *names) if len(names) < 2 and not "".join(names).startswith("-"):
                if path := _POLLED.get(kind.removesuffix("s")):
                    return self.api("GET", "/".join([path.format(namespace), *names]))
        return json.loads(self.kubectl(*arguments, "-o", "json"))

    def kubeconfig_for(self, user: str, groups: Iterable[str] = ()) -> Path:
        """A kubeconfig for any user, who has only the rights that RBAC gives it."""
        slug = re.sub(r"[^a-z0-9.-]+", "_", user.lower())
        file = self.layout.kubeconfigs / f"user-{slug}-{os.urandom(3).hex()}"
        return kubeconfig.issue(file, self.url, self.authority, user, groups)

    def service_account_token(
        self, namespace: str, name: str, *, node: str | None = None, pod: str | None = None
    ) -> str:
        """A token of a service account, bound to ``node`` or ``pod`` if one of them is given.

        Like a token that is mounted into a pod, a token for a pod also contains the pod's node. It
        is valid for an hour.
        """
        if node and pod:
            raise ClusterError("a token is bound to a node or to a pod, not to both")
        spec: dict[str, Any] = {"expirationSeconds": 3600}
        if node or pod:
            path = f"nodes/{node}" if node else f"namespaces/{namespace}/pods/{pod}"
            bound = self.api("GET", f"/api/v1/{path}")["metadata"]
            spec["boundObjectRef"] = {
                "apiVersion": "v1",
                "kind": "Node" if node else "Pod",
                "name": bound["name"],
                "uid": bound["uid"],
            }
        request = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec}
        path = f"/api/v1/namespaces/{namespace}/serviceaccounts/{name}/token"
        return str(self.api("POST", path, request)["status"]["token"])

    def service_account_kubeconfig(
        self, namespace: str, name: str, *, node: str | None = None
    ) -> Path:
        """A kubeconfig with a :meth:`service_account_token` that is valid for an hour."""
        token = self.service_account_token(namespace, name, node=node)
        user = f"{namespace}.{name}"
        file = self.layout.kubeconfigs / f"account-{user}-{os.urandom(3).hex()}"
        return kubeconfig.write(file, self.url, user, authority=self.authority, token=token)

    # -- components

    def components(self) -> dict[str, processes.Identity | None]:
        """The process of each component; None if it is not running."""
        found: dict[str, processes.Identity | None] = {}
        for component in self.record.commands:
            identity = processes.read_pid_file(self.layout.pid_file(component))
            found[component] = identity if processes.alive(identity) else None
        return found

    def healthy(self) -> bool:
        """Whether the cluster has started and all components are running."""
        return self.record.ready and all(self.components().values())

    def start_component(self, *components: str) -> None:
        """Start components unless they are running, and wait until they are ready."""
        for component in components:
            self.spawn(component)
        for component in components:
            self.wait_ready(component)

    def stop_component(self, component: str, *, kill: bool = False) -> None:
        """Stop a component with SIGTERM, and after 10 s (immediately if ``kill``) with SIGKILL."""
        identity = self.components()[component]
        if identity and processes.stop([identity], grace=0 if kill else 10):
            raise ClusterError(f"{component} (pid {identity.pid}) does not end")
        if identity:
            wait_for(f"all threads of {component} end", lambda: processes.is_closed(identity))

    def restart_control_plane(self, gates: str) -> None:
        """Restart API server, controller manager and scheduler with other feature gates."""
        flag = versions.gates_flag(versions.gates(versions.find(self.version), gates))
        components = [name for name in versions.CONTROL_PLANE if name in self.record.commands]
        for component in components:
            self.stop_component(component, kill=True)
            command = self.record.commands[component]
            command[:] = [*(a for a in command if not a.startswith("--feature-gates=")), *flag]
        self.start_component(components[0])
        self.start_component(*components[1:])

    def spawn(self, component: str) -> None:
        """Start a component unless it is running, without waiting for it."""
        if self.components()[component]:
            return
        processes.spawn(
            self.record.commands[component],
            run=self.run,
            pid_file=self.layout.pid_file(component),
            log=self.layout.log(component),
            path=control_plane.search_path(self.record),
        )

    def wait_ready(self, component: str) -> None:
        """Return once the component is ready; :class:`StartFailed` with its log if it is not."""

        def probe() -> bool:
            if not self.components()[component]:
                raise StartFailed(
                    f"{component} ended early; the end of its log:\n{self.tail(component)}"
                )
            return self._ready(component)

        what = f"{component} ready"
        try:
            wait_for(what, probe, 120, forgiving=(OSError, ApiError))
        except DeadlineExceeded as error:
            log = self.tail(component)
            raise StartFailed(f"{error}; the end of its log:\n{log}") from error

    def _ready(self, component: str) -> bool:
        ports = self.record.ports
        if component == "etcd":
            return True  # the API server's readiness includes it
        if component == "kube-apiserver":
            return bool(self.api("GET", "/readyz") == "ok")
        if component in record.OPTIONAL:
            server = Api(f"https://{network.LOOPBACK}:{ports[component]}", self.client.tls)
            path = "/readyz" if component == "kube-scheduler" else "/healthz"
            return bool(server.ok("GET", path) == "ok")
        if component == "containerd":
            return self.require_node().runtime_answers()
        address = f"{self.record.node_address}:{node_setup.HEALTH_PORTS[component]}"
        return Api(f"http://{address}").call("GET", "/healthz").code == 200

    def tail(self, component: str) -> str:
        """The last lines of a component's log."""
        try:
            text = self.layout.log(component).read_text(errors="replace")
        except FileNotFoundError:
            return "(no log)"
        return "\n".join(text.splitlines()[-20:])

    def require_node(self) -> Node:
        """The node; :class:`ClusterError` if the cluster has none."""
        if self.node is None:
            raise ClusterError(f"cluster {self.name} was started without a node")
        return self.node

    def watch(self, pid: int) -> None:
        """Start a process that removes the cluster when the process ``pid`` ends."""
        owner = processes.of_pid(pid)
        if owner is None:
            raise ClusterError(f"no process {pid} to watch")
        source = Path(__file__).resolve().parent.parent
        processes.spawn(
            [
                *(sys.executable, "-P", "-m", "testcluster", "watch"),
                *(f"--name={self.name}", f"--pid={owner.pid}", f"--started={owner.started}"),
            ],
            run=self.run,
            pid_file=self.layout.pid_file(teardown.WATCHER),
            log=self.layout.log(teardown.WATCHER),
            path=packages.search_path(),
            extra={"PYTHONPATH": str(source), "PYTHONDONTWRITEBYTECODE": "1"},
            marked=False,
        )
