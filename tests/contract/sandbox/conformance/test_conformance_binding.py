"""The conformance checks test a driver whose devices have binding conditions."""

import shlex
import subprocess
import sys

import pytest

from dra_testing.programs.command_line import dra

DRIVER = """
import threading, time
from dataclasses import replace
from dra_driver import api
from dra_service.kube.client import ApiClient

CLAIMS = "/apis/resource.k8s.io/v1/namespaces/conformance/resourceclaims"

class Good:
    SUMMARY = "devices with binding conditions"
    DRIVER_NAME = "my.example.com"
    OPTIONS = ()
    CONDITIONS = ("Attached",)
    OWN = ""

    def __init__(self, context):
        self.context = context
        self.client = ApiClient.connect(None)
        if self.OWN:
            threading.Thread(target=self.attach, daemon=True).start()

    def attach(self):
        while True:
            time.sleep(0.2)
            for claim in self.client.get(CLAIMS)["items"] or ():
                names = {key: claim["metadata"][key] for key in ("namespace", "name", "uid")}
                try:
                    self.context.set_binding_condition(api.BindingConditionUpdate(
                        api.ClaimReference(**names), "node-1", "dev-0", self.OWN,
                        met=True, reason="Own",
                    ))
                except api.DraError:
                    pass  # it is not allocated yet

    def pools(self):
        device = api.Device(
            "dev-0",
            allow_multiple_allocations=True,
            binds_to_node=True,
            binding_conditions=self.CONDITIONS,
            binding_failure_conditions=("Broken",),
        )
        return [api.Pool(self.context.node_name, (device,))]

    def prepare(self, claim, results):
        statuses = self.client.get(f"{CLAIMS}/{claim.reference.name}")["status"]["devices"]
        assert len(statuses) == len(results)
        for status in statuses:
            met = [item for item in status["conditions"] if item["status"] == "True"]
            reasons = {item["type"]: item["reason"] for item in met}
            assert set(reasons) == set(self.CONDITIONS)
            assert reasons.get(self.OWN, "Own") == "Own"
        return [api.ContainerEdits(env={"DEVICE": result.device}) for result in results]

    def unprepare(self, claim):
        pass

class UnprepareRaises(Good):
    def unprepare(self, claim):
        raise RuntimeError("stuck")

class Attaches(Good):
    OWN = "Attached"

class Confirms(Good):
    CONDITIONS = ("Attached", "Found")
    OWN = "Found"

class Breaks(Good):
    OWN = "Broken"

class Two(Good):
    def pools(self):
        (pool,) = super().pools()
        (first,) = pool.devices
        return [replace(pool, devices=(first, replace(first, name="dev-1")))]

    def prepare(self, claim, results):
        if any(result.device not in ("dev-0", "dev-1") for result in results):
            raise api.UnknownDevice("it is gone")
        return super().prepare(claim, results)
"""
ATTACHER = """
from dataclasses import dataclass
from dra_operator import api

@dataclass
class Parameters:
    speed: str = "Low"

class ReadsParameters:
    EXTERNAL_CONDITIONS = ()

    def __init__(self, context):
        self.fabric = {}

    def attach(self, request, timeout):
        api.configuration(request.read_claims()[-1], request.results[-1], Parameters)
        self.fabric[request.device] = api.Attachment(request.device, request.node, request.owner)
        return api.AttachProgress(done=True)

    def verify(self, request, timeout):
        pass

    def detach(self, device, owner, timeout):
        self.fabric.pop(device, None)
        return api.AttachProgress(done=True)

    def list_attachments(self, timeout):
        return list(self.fabric.values())
"""
PROJECT = """
from dra_sandbox.conformance import Conformance
import bound

class TestConformance(Conformance):
    PROFILE = bound.UnprepareRaises
"""
OPERATOR = f"--controller={shlex.quote(sys.executable)} -m dra_operator"
WARNING = "passed warning: the driver did not set the binding condition Attached, so the checks"


@pytest.fixture(autouse=True)
def _driver(tmp_path, monkeypatch):
    (tmp_path / "bound.py").write_text(DRIVER)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")


def run(variant, *flags, only="prepare,unprepare,two-shares"):
    """Returns the exit status, and the results of the checks."""
    driver = sys.executable, "-m", "dra_driver", f"--profile=bound:{variant}"
    done = dra("conformance", "-o=json", f"--only={only}", *flags, "--", *driver)
    assert done.status < 2, done.err
    results = [f"{item['outcome']} {item['message']}".strip() for item in done.json()["checks"]]
    return done.status, results


@pytest.mark.slow
def test_a_driver_whose_unprepare_raises_fails_under_pytest(tmp_path):
    (tmp_path / "test_project.py").write_text(PROJECT)
    command = [sys.executable, "-m", "pytest", "-k", "slices_are_valid or leaves_nothing"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert "1 failed, 1 passed" in done.stdout
    assert "unprepare fails" in done.stdout
    assert "run your attacher with --controller (CONTROLLER in pytest)" in done.stdout


def test_the_checks_set_the_conditions_and_then_find_a_bug(monkeypatch):
    monkeypatch.setattr("dra_sandbox.checks.binding._TIMEOUT", 0.2)
    status, results = run("UnprepareRaises")
    assert "unprepare fails" in str(results)
    assert "run your attacher with --controller" in str(results)
    assert status == 1


@pytest.mark.parametrize("variant", ["Good", "Confirms"])
@pytest.mark.slow
def test_the_checks_set_only_what_the_driver_does_not_and_say_so_once(variant):
    status, (first, *others) = run(variant)
    assert first.startswith(WARNING)
    assert others == ["passed", "passed"]
    assert status == 0


@pytest.mark.slow
def test_a_driver_that_attaches_by_itself_gets_no_help():
    assert run("Attaches") == (0, ["passed"] * 3)


@pytest.mark.slow
def test_a_failure_condition_is_not_overridden():
    status, results = run("Breaks")
    assert results[0].startswith("failed dev-0 has the binding failure condition Broken")
    assert status == 1


@pytest.mark.slow
def test_the_operator_can_be_the_controller():
    assert run("Good", f"{OPERATOR} --attacher my.example.com=delay") == (0, ["passed"] * 3)


@pytest.mark.slow
def test_an_attacher_may_refuse_invalid_parameters_but_not_those_of_the_run(tmp_path):
    (tmp_path / "attacher.py").write_text(ATTACHER)
    controller = f"{OPERATOR} --attacher my.example.com=attacher:ReadsParameters"
    assert run("Two", controller, only="failed-prepare,unprepare") == (0, ["passed"] * 2)

    status, (result,) = run("Two", controller, "--parameters={speed: [1]}", only="prepare")
    assert result.startswith("failed the attacher refuses the claim (invalid parameters")
    assert status == 1


@pytest.mark.parametrize(
    ("flags", "cause"),
    [
        ("--attacher other.example.com=delay", "; "),
        ("--attacher my.example.com=misspelt", " (it exited with status 2: "),
        (
            "--attacher my.example.com=delay --attacher-option my.example.com:seconds=500",
            " (attaching takes 500 s)",
        ),
    ],
)
@pytest.mark.slow
def test_conditions_that_a_controller_leaves_unmet_fail_the_run(flags, cause):
    status, (first, *others) = run("Good", "--timeout=20s", f"{OPERATOR} {flags}")
    assert first.startswith(
        f"failed the controller did not set the binding condition Attached{cause}"
    )
    assert "'dra-operator --attacher my.example.com=delay'" in first
    assert others == ["skipped it meets the failure of 'prepare' again"] * 2
    assert status == 1


@pytest.mark.slow
def test_a_request_that_no_device_fits_fails():
    _, results = run("Good", "--request={selectors: [{cel: {expression: 'false'}}]}")
    assert results[0].startswith("failed no device of the driver can be allocated")
