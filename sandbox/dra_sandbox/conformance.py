"""Tests that every driver must pass. A driver's project inherits them::

class TestConformance(Conformance):
    PROFILE = MyDriver
"""

from __future__ import annotations

import contextlib
import json
import uuid
from collections.abc import Iterator, Mapping
from typing import Any, ClassVar, Final

import pytest

from dra_sandbox import pytest_plugin
from dra_sandbox.cluster import JSON
from dra_sandbox.kubelet import direct
from dra_sandbox.sandbox import Container, Sandbox, SandboxFailed
from dra_service.process.folders import remove_tree

_NODE: Final = "node-1"
_API: Final = "resource.k8s.io/v1"
#: Messages of the driver's log about devices that are not published as it reports them.
_NOT_PUBLISHED: Final = (
    "discovery failed",
    "invalid pool",
    "device rejected",
    "without unsupported features",
)
#: The driver logs this once, when it has been through all its pools.
_SYNCHRONIZED: Final = "slices synchronized"
_SIDE_BY_SIDE: Final = 4


class Conformance:
    """Runs a driver in a sandbox with one node. The driver must find a device on this machine."""

    #: The driver's class, or what else ``Sandbox.run_driver`` accepts.
    PROFILE: ClassVar[Any]
    #: Options of the driver, e.g. to simulate its hardware.
    OPTIONS: ClassVar[Mapping[str, str]] = {}
    #: The feature gates that its devices need.
    FEATURE_GATES: ClassVar[Mapping[str, bool]] = {}
    #: Opaque parameters of each claim.
    PARAMETERS: ClassVar[Mapping[str, Any] | None] = None
    #: More fields of each request, such as ``selectors`` or ``capacity``.
    REQUEST: ClassVar[Mapping[str, Any]] = {}

    @pytest.fixture(scope="class")
    @classmethod
    def _sandbox(cls, request: pytest.FixtureRequest) -> Iterator[Sandbox]:
        with pytest_plugin.running(request, feature_gates=cls.FEATURE_GATES) as sandbox:
            yield sandbox

    @pytest.fixture
    def _run(self, _sandbox: Sandbox) -> Iterator[_Run]:
        run = _Run(_sandbox, type(self))
        yield run
        run.clean_up()

    def test_its_slices_are_valid(self, _run: _Run) -> None:
        """All devices are published: none is invalid, or needs a feature gate that is off."""
        assert _run.devices()
        assert not _run.logged(*_NOT_PUBLISHED, since=0)

    def test_a_claim_can_be_prepared_twice(self, _run: _Run) -> None:
        """``prepare`` succeeds again without ``unprepare``, and returns the same."""
        first = _run.start("twice")
        claim = _run.sandbox.claim_of("twice")["metadata"]
        names = claim["namespace"], claim["name"], claim["uid"]
        answer = direct.call(_run.socket, "NodePrepareResources", *names)
        cdi = _run.cdi_files()
        # With its record, the framework would answer without asking the driver.
        (_run.socket.parent / "claims" / f"{claim['uid']}.json").unlink()
        assert direct.call(_run.socket, "NodePrepareResources", *names) == answer
        assert _run.cdi_files() == cdi, "the second prepare() returned other container edits"
        _check_mounts(first)
        _run.delete("twice")

    def test_an_unknown_claim_can_be_unprepared(self, _run: _Run) -> None:
        """``unprepare`` raises nothing for it, and leaves other claims alone."""
        other = _run.start("other")
        direct.call(_run.socket, "NodeUnprepareResources", "default", "unknown", str(uuid.uuid4()))
        assert not _run.logged("failed to roll back"), "unprepare() raised an exception"
        _check_mounts(other)
        _run.delete("other")

    def test_claims_survive_a_restart(self, _run: _Run) -> None:
        """After a crash the driver has the same devices, and can unprepare what it had prepared."""
        container, devices, cdi = _run.start("restarted"), _run.devices(), _run.cdi_files()
        _run.sandbox.restart_driver(_NODE, kill=True)
        _check_mounts(container)
        assert _run.cdi_files() == cdi
        _run.delete("restarted")
        assert not _run.cdi_files()
        _run.start("next")
        assert _run.devices() == devices, "the names of the devices have changed"
        _run.delete("next")

    def test_claims_survive_a_reboot(self, _run: _Run) -> None:
        """The claim is prepared again, without ``unprepare``, and its pod starts again."""
        before = _run.start("rebooted")
        _run.sandbox.reboot(_NODE)
        after = _run.running("rebooted")
        assert (set(after.env), set(after.devices)) == (set(before.env), set(before.devices))
        _run.delete("rebooted")

    def test_claims_are_prepared_side_by_side(self, _run: _Run) -> None:
        """Several claims are prepared at the same time, and the end of one harms no other."""
        names = [f"side-{number}" for number in range(_SIDE_BY_SIDE)]
        for name in names:
            _run.create(name)
        while names:  # with few devices, the pods take turns
            scheduled = _run.sandbox.wait("a pod is scheduled", lambda: _run.scheduled(names))
            containers = {name: _run.running(name) for name in scheduled}
            _run.delete(scheduled[0])
            names.remove(scheduled[0])
            for name in scheduled[1:]:
                _check_mounts(containers[name])
        assert not _run.cdi_files()


def _check_mounts(container: Container) -> None:
    missing = [str(path) for path in container.mounts.values() if not path.exists()]
    assert not missing, f"the host paths of these mounts do not exist: {missing}"


class _Run:
    """The driver during one test. It is started unless it still runs from the last one."""

    def __init__(self, sandbox: Sandbox, settings: type[Conformance]) -> None:
        self.sandbox = sandbox
        self._settings = settings
        if not sandbox.programs():
            sandbox.run_driver(
                _NODE, settings.PROFILE, settings.OPTIONS, arguments=["--log-level=info"]
            )
        (self._program,) = sandbox.programs()
        self._began = len(sandbox.log(self._program))
        sandbox.wait("the driver publishes a device", self._settled)
        assert self.devices(), f"no device is published: {self.logged(*_NOT_PUBLISHED, since=0)}"
        self._driver = sandbox.objects("ResourceSlice")[0]["spec"]["driver"]
        self.socket = sandbox.node(_NODE).plugins / self._driver / "dra.sock"
        selector = {"cel": {"expression": f"device.driver == '{self._driver}'"}}
        sandbox.apply(_object(_API, "DeviceClass", "any", {"selectors": [selector]}))

    def _settled(self) -> bool:
        """Whether slices and log are complete. Pools are checked and written one after another."""
        if _SYNCHRONIZED in self.sandbox.log(self._program):
            return bool(self.devices() or self.logged(*_NOT_PUBLISHED, since=0))
        return bool(self.logged("discovery failed", since=0))

    def devices(self) -> set[tuple[str, str]]:
        specs = [item["spec"] for item in self.sandbox.objects("ResourceSlice")]
        return {(s["pool"]["name"], d["name"]) for s in specs for d in s.get("devices") or ()}

    def logged(self, *parts: str, since: int | None = None) -> list[JSON]:
        """Returns the records of the log with one of these texts in their message."""
        text = self.sandbox.log(self._program)[self._began if since is None else since :]
        found = []
        for line in text.splitlines():
            with contextlib.suppress(ValueError, KeyError, TypeError):  # what the driver prints
                record = json.loads(line)
                if record["level"] != "info" and any(part in record["event"] for part in parts):
                    found.append(record)
        return found

    def cdi_files(self) -> dict[str, bytes]:
        files = self.sandbox.node(_NODE).cdi.glob(f"k8s.{self._driver}-claim_*")
        return {path.name: path.read_bytes() for path in files}

    def create(self, name: str) -> None:
        request = {
            "name": "device",
            "exactly": {"deviceClassName": "any", **self._settings.REQUEST},
        }
        devices: JSON = {"requests": [request]}
        if (parameters := self._settings.PARAMETERS) is not None:
            devices["config"] = [{"opaque": {"driver": self._driver, "parameters": parameters}}]
        container = {"name": "main", "image": "none", "resources": {"claims": [{"name": "device"}]}}
        claims = [{"name": "device", "resourceClaimName": name}]
        self.sandbox.apply(
            _object(_API, "ResourceClaim", name, {"devices": devices}),
            _object("v1", "Pod", name, {"resourceClaims": claims, "containers": [container]}),
        )

    def scheduled(self, names: list[str]) -> list[str]:
        return [name for name in names if self.sandbox.get("Pod", name)["spec"].get("nodeName")]

    def running(self, name: str) -> Container:
        def state() -> bool:
            assert not (errors := self.logged("claim operation failed")), errors[0]
            statuses = self.sandbox.get("Pod", name)["status"].get("containerStatuses") or ()
            return any(status["ready"] for status in statuses)

        with contextlib.suppress(SandboxFailed):  # the next call tells why
            self.sandbox.wait(f"pod {name} runs", state)
        container = self.sandbox.container(name, timeout=0)
        _check_mounts(container)
        return container

    def start(self, name: str) -> Container:
        self.create(name)
        return self.running(name)

    def delete(self, name: str) -> None:
        def gone() -> bool:
            assert not (errors := self.logged("claim operation failed")), errors[0]
            return name not in self._pods()

        with contextlib.suppress(SandboxFailed):  # it waits below, and also watches the log
            self.sandbox.delete("Pod", name, timeout=0)
        self.sandbox.wait(f"pod {name} is unprepared", gone)
        self.sandbox.delete("ResourceClaim", name)

    def _pods(self) -> list[str]:
        return [pod["metadata"]["name"] for pod in self.sandbox.objects("Pod")]

    def clean_up(self) -> None:
        """Leave nothing to the next test, even if the driver cannot unprepare its claims."""
        with contextlib.suppress(AssertionError, SandboxFailed):
            for name in self._pods():
                self.delete(name)
            return
        self.sandbox.stop_driver(_NODE, kill=True)
        for folder in (self.socket.parent, self.sandbox.node(_NODE).cdi):
            remove_tree(folder)  # stop() names the mounts that stay
        with contextlib.suppress(SandboxFailed):
            self.sandbox.restart_driver(_NODE)
            for kind in ("Pod", "ResourceClaim"):
                for item in self.sandbox.objects(kind):
                    self.sandbox.delete(kind, item["metadata"]["name"])


def _object(version: str, kind: str, name: str, spec: JSON) -> JSON:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}
