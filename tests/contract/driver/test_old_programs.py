"""Programs and scripts that were written for 1037c30 run unchanged.

Of ``tests/data/programs-1037c30``, the README's driver, the attacher and the profile are copies of
that release. Do not edit them.
"""

from __future__ import annotations

import contextlib
import dataclasses
import importlib
import json
import os
import signal
import subprocess
import sys

import pytest

from dra_driver import api as driver_api
from dra_operator import api as operator_api
from dra_operator import deprecated
from dra_operator.process import config
from dra_sandbox.sandbox import Sandbox
from dra_testing.objects import builders
from dra_testing.operator.operator_process import GROUP, pod_spec
from dra_testing.programs.program import Program
from testcluster.api import Api
from testcluster.polling import wait_for
from testcluster.repository import TEST_DATA

PROGRAMS = TEST_DATA / "programs-1037c30"
CLAIMS, PODS = f"{GROUP}/namespaces/default/resourceclaims", "/api/v1/namespaces/default/pods"


@pytest.fixture(scope="module")
def sandbox():
    with Sandbox.start(f"old{os.getpid()}", nodes=("node-1",)) as made:
        yield made


@pytest.fixture
def api(sandbox):
    return Api(sandbox.url)


@pytest.fixture
def python(sandbox, tmp_path):
    """Starts Python with the old programs installed."""
    environment = {
        "KUBECONFIG": str(sandbox.kubeconfig),
        "PYTHONPATH": os.pathsep.join([str(PROGRAMS), *sys.path]),
        "PYTHONWARNINGS": "default",
    }
    with contextlib.ExitStack() as stack:

        def start(name, *arguments):
            process = Program(arguments, tmp_path / name, environment, [sys.executable])
            return stack.enter_context(process)

        yield start


def on_node(sandbox):
    folders = sandbox.node("node-1")
    return (
        "--node-name=node-1",
        f"--kubelet-root={folders.kubelet_root}",
        f"--cdi-dir={folders.cdi}",
    )


def run_pod(api, name, driver):
    api.ok("POST", f"{GROUP}/deviceclasses", builders.device_class(driver, driver))
    api.ok("POST", CLAIMS, builders.claim(name, builders.request("r", driver)))
    api.ok("POST", PODS, {"metadata": {"name": name}, "spec": pod_spec(name)})
    wait_for(
        "the pod runs",
        lambda: api.ok("GET", f"{PODS}/{name}")["status"].get("phase") == "Running",
        timeout=90,
    )


def published(api, driver):
    specs = [item["spec"] for item in api.ok("GET", f"{GROUP}/resourceslices")["items"]]
    return [d["name"] for spec in specs if spec["driver"] == driver for d in spec["devices"]]


def test_the_driver_of_the_readme(sandbox, api, python):
    python("driver", str(PROGRAMS / "readme_driver.py"), *on_node(sandbox))
    run_pod(api, "mine", "my.example.com")
    assert any(
        "MY_DEVICE=dev-0" in file.read_text() for file in sandbox.node("node-1").cdi.iterdir()
    )


@pytest.mark.slow
def test_a_driver_that_reports_changes_and_runs_commands(sandbox, api, python, tmp_path):
    (names := tmp_path / "names").write_text("a")
    flags = f"--option=list={names}", "--rescan-interval=3600", *on_node(sandbox)
    driver = python("driver", str(PROGRAMS / "hotplug_driver.py"), *flags)
    wait_for("one device", lambda: published(api, "hotplug.example.com") == ["a"], timeout=60)
    names.write_text("a b")
    driver.signal(signal.SIGUSR1)
    wait_for("two devices", lambda: published(api, "hotplug.example.com") == ["a", "b"])
    log = (tmp_path / "driver").read_text()
    assert "DeprecationWarning: Context.changed is deprecated; use Context.pools_changed" in log
    assert "hotplug_driver.py:5: DeprecationWarning: dra_driver.commands is deprecated" in log


@pytest.mark.slow
def test_an_attacher_and_a_driver_that_confirms(sandbox, api, python, tmp_path):
    python("fabric", "-m", "dra_fabric", "--listen=127.0.0.1:0", "--latency=0.1")
    log = tmp_path / "fabric"
    url = "http://" + wait_for("it listens", lambda: log.read_text().partition("listening on ")[2])
    url, name = url.strip(), "fabric.example.com"
    driver = "-m", "dra_driver", "--profile=vendor", f"--option=url={url}", "--option=confirm=yes"
    python("publisher", *driver, "--no-node", "--lease-namespace=default")
    python("driver", *driver, *on_node(sandbox))
    attacher = f"--attacher={name}=vendor", f"--attacher-option={name}:url={url}"
    flags = "--mode=observe", "--no-leader-election", "--compare-interval=60"
    operator = python("operator", "-m", "dra_operator", *flags, *attacher)
    run_pod(api, "attached", name)
    (device,) = api.ok("GET", f"{CLAIMS}/attached")["status"]["devices"]
    reasons = {c["type"]: c["reason"] for c in device["conditions"] if c["status"] == "True"}
    assert reasons == {f"{name}/Attached": "Attached", f"{name}/NodeReady": "DeviceFound"}
    api.ok("DELETE", f"{PODS}/attached")
    operator.wait_for("device detached", timeout=60)


@pytest.mark.parametrize("base", [object, operator_api.Attacher])
def test_an_attacher_may_inherit_from_the_interface(base):
    old = type("Old", (base,), {"OTHERS": ("a",), "attachments": lambda _, timeout: [timeout]})()
    with pytest.warns(DeprecationWarning, match="OTHERS|attachments"):
        adapted = deprecated.adapted(old, operator_api.Attacher)
    assert (adapted.EXTERNAL_CONDITIONS, adapted.list_attachments(1)) == (("a",), [1])


def test_a_new_attacher_may_use_the_old_names_for_other_things():
    members = {"EXTERNAL_CONDITIONS": (), "list_attachments": list, "attachments": {}, "OTHERS": 1}
    new = type("New", (operator_api.Attacher,), members)()
    assert deprecated.adapted(new, operator_api.Attacher) is new


def test_tests_of_vendors_may_pass_the_old_keywords():
    with pytest.warns(DeprecationWarning, match="changed|confirm|tag") as caught:  # noqa: PT031
        context = driver_api.Context("d", "n", None, dict, changed=list, confirm=bool)
        attachment = operator_api.Attachment("device", "n", tag="one")
        replaced = dataclasses.replace(attachment, tag="two")
    assert (context.pools_changed, context.set_binding_condition) == (list, bool)
    assert (attachment.owner, replaced.owner) == ("one", "two")
    assert {warning.filename for warning in caught[:3]} == {__file__}


@pytest.mark.parametrize(
    ("old", "new"),
    [("report-unstarted", "report-pending-after"), ("compare-interval", "resync-interval")],
)
@pytest.mark.parametrize(
    ("flags", "variables", "keys"),
    [
        ("old", "", ""),
        ("", "old", ""),
        ("", "", "old"),
        ("old", "new", "new"),
        ("", "old", "new"),
        ("new", "old", "old"),
        ("new old", "", ""),
        ("", "", "new old"),
    ],
)
def test_old_settings(monkeypatch, tmp_path, capsys, *, old, new, flags, variables, keys):
    """The first one of each row wins, with the value 1."""
    values, names = iter(range(1, 9)), {"old": old, "new": new}
    arguments = [f"--{names[which]}={next(values)}" for which in flags.split()]
    for which in variables.split():
        variable = f"dra-operator-{names[which]}".upper().replace("-", "_")
        monkeypatch.setenv(variable, str(next(values)))
    file = tmp_path / "settings.yaml"
    file.write_text("".join(f"{names[which]}: {next(values)}\n" for which in keys.split()))
    settings = config.parse([*arguments, f"--config={file}"])
    assert getattr(settings, new.replace("-", "_")) == 1
    assert capsys.readouterr().err == f"dra-operator: --{old} is deprecated; use --{new}\n"
    config.parse(["--help"])
    assert old not in capsys.readouterr().out


def dra(*arguments, stdin=""):
    command = [sys.executable, "-m", "dra_cli", *arguments]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    return json.loads(done.stdout)


def test_old_keys_of_dra_lint():
    documents = (
        {"apiVersion": "v1", "kind": "Secret"},
        builders.claim("no_name", builders.request("r")),
    )
    report = dra("lint", "-f", "-", "-o", "json", stdin="\n---\n".join(map(json.dumps, documents)))
    assert report["objects"]["passedOver"] == 1
    assert [f["source"] for f in report["findings"]] == ["standard input, document 2"]


@pytest.mark.slow
def test_old_keys_of_dra_cel():
    faults = [{"offset": 6, "message": "undefined field 'x'"}]
    assert dra("cel", "device.x", "-o", "json")["faults"] == faults
    question = json.dumps({"id": 1, "expression": "device.x", "device": {}})
    assert dra("cel", "--batch", "-", stdin=question)["faults"] == faults


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("dra_core.claims.eviction", "dra_core.control.eviction"),
        ("dra_core.claims.progress", "dra_core.pending.progress"),
        ("dra_core.claims.snapshot", "dra_core.cluster.snapshot"),
        # The warning of released versions gives this name for the second.
        ("dra_core.cluster.progress", "dra_core.pending.progress"),
    ],
)
def test_an_old_name_of_a_module_is_that_module_and_warns(old, new):
    sys.modules.pop(old, None)
    with pytest.warns(DeprecationWarning, match=f"{old} is deprecated; use {new}"):
        module = importlib.import_module(old)
    assert module is importlib.import_module(new)
