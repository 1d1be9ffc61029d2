"""What a Python programmer writes by habit into a driver or an attacher does no silent harm."""

import json
import sys

import pytest

from dra_sandbox import pytest_plugin
from dra_testing.objects import builders
from dra_testing.operator.operator_process import pod_spec
from dra_testing.programs.program import Program

#: It uses only what 0.3.0 has, and relies on how that release converts two of its options.
DRIVER = """
from dra_driver import api

NAMES = "pci firmware product mac date empty list vendor shared".split()

class Mine:
    SUMMARY, DRIVER_NAME = "mine", "my.example.com"
    OPTIONS = [api.Option(name, "unset", "") for name in NAMES]

    def __init__(self, context):
        self.options = dict(context.options())
        assert self.options.pop("vendor") == "0x10de"
        assert self.options.pop("shared") == "yes"

    def pools(self):
        waits = {"binding_conditions": ("Up",), "binding_failure_conditions": ("Down",)}
        devices = (
            api.Device("plain", self.options),
            api.Device("attached", **waits),
            api.Device("letters", **waits | {"binding_conditions": ("Up")}),
        )
        return [api.Pool("node-1", devices)]

    def prepare(self, claim, results):
        return [api.ContainerEdits() for _ in results]

    async def release(self, claim):
        pass

    def unprepare(self, claim):
        return self.release(claim)

raise SystemExit(api.main(profiles={"mine": Mine}))
"""
OPTIONS = {
    "pci": "0000:17:00.0",
    "firmware": "1.10",
    "product": "0403",
    "mac": "52:54:00:12:34:56",
    "date": "1234-56-78",
    "empty": "",
    "list": "[a, b]",
}
ATTACHER = """
import logging
from dra_operator import api
from dra_operator.attachers.delay import DelayAttacher

class Mine(DelayAttacher):
    def attach(self, request, timeout):
        logging.getLogger("mine").info("plugging in")
        return api.AttachProgress(done=True)

    {member}
"""
LOG = "mine-driver-node-1"


@pytest.fixture(scope="module")
def sandbox(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("driver")
    (folder / "mine.py").write_text(DRIVER)
    options = OPTIONS | {"vendor": "0x10de", "shared": "yes"}
    lines = [f"  {name}: {text}" for name, text in options.items()]
    (folder / "config.yaml").write_text("\n".join(["options:", *lines]))
    with pytest_plugin.running(request) as sandbox:
        driver = sandbox.run_driver("node-1", folder / "mine.py", config=folder / "config.yaml")
        sandbox.apply(builders.device_class("mine", "my.example.com"))
        sandbox.wait("devices are published", lambda: {"plain", "attached"} <= {*devices(sandbox)})
        yield sandbox
        driver.kill()  # The sandbox would wait in vain for its unprepare.


def devices(sandbox):
    slices = sandbox.objects("resourceslices")
    return {device["name"]: device for item in slices for device in item["spec"]["devices"]}


def create_pod(sandbox, name, *, plain):
    request = builders.request("r", "mine")
    expression = f"has(device.attributes['my.example.com'].pci) == {json.dumps(plain)}"
    request["exactly"]["selectors"] = [{"cel": {"expression": expression}}]
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": pod_spec(name)}
    sandbox.apply(builders.claim(name, request), pod)


def operator(sandbox, folder, member):
    (folder / "mine.py").write_text(ATTACHER.format(member=member))
    package = folder / "mine-1.dist-info"
    package.mkdir()
    (package / "METADATA").write_text("Name: mine\nVersion: 1\n")
    (package / "entry_points.txt").write_text("[dragoman.attachers]\nmine = mine:Mine\n")
    flags = ["--mode=observe", "--no-leader-election", "--attacher=my.example.com=mine"]
    environment = {"KUBECONFIG": str(sandbox.kubeconfig), "PYTHONPATH": str(folder)}
    return Program(flags, folder / "log", environment, [sys.executable, "-m", "dra_operator"])


@pytest.mark.slow
def test_options_arrive_as_they_are_written(sandbox):
    attributes = devices(sandbox)["plain"]["attributes"]
    assert {name: value["string"] for name, value in attributes.items()} == OPTIONS


def test_a_string_is_no_tuple_of_conditions(sandbox):
    assert "letters" not in devices(sandbox)
    reason = "binding_conditions is 'Up', but must be of type tuple"
    sandbox.wait("the reason is logged", lambda: reason in sandbox.log(LOG))


def test_an_unprepare_that_has_not_run_fails(sandbox):
    create_pod(sandbox, "user", plain=True)
    sandbox.wait_for_pod("user")
    sandbox._api.request("DELETE", "/api/v1/namespaces/default/pods/user")
    sandbox.wait("it fails", lambda: "release() has not run" in sandbox.log(LOG))
    assert list(sandbox.node("node-1").cdi.iterdir())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("member", "message"),
    [
        ("async def verify(self, *_): pass", "verify() of attacher 'mine' is an async def"),
        ("EXTERNAL_CONDITIONS = ('Up')", "must be a tuple, such as ('Up',)"),
    ],
)
def test_an_attacher_is_refused_at_the_start(sandbox, tmp_path, member, message):
    with operator(sandbox, tmp_path, member) as process:
        assert process.process.wait(120) == 2
    assert message in (tmp_path / "log").read_text()


@pytest.mark.slow
def test_a_verify_that_returns_false_has_not_verified(sandbox, tmp_path):
    def conditions():
        status = sandbox.get("ResourceClaim", "waiting")["status"]
        return [
            (condition["type"], condition["status"], condition["reason"])
            for device in status.get("devices", ())
            for condition in device["conditions"]
        ]

    with operator(sandbox, tmp_path, "def verify(self, *_): return False") as process:
        create_pod(sandbox, "waiting", plain=False)
        process.wait_for("plugging in", timeout=120)
        sandbox.wait("it is not verified", lambda: ("Up", "False", "NotVerified") in conditions())
    assert "nodeName" not in sandbox.get("Pod", "waiting")["spec"]
