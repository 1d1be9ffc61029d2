"""``dra new-driver``, and the conformance tests that its project inherits.

``test_documented_commands.py`` runs the tests of a new project.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
from unittest.mock import Mock

import pytest
import yaml

from dra_cli.outputs import install_origin
from dra_core import __version__
from dra_testing.objects import pods
from dra_testing.programs.command_line import dra
from testcluster import helm
from testcluster.repository import REPOSITORY

#: The generated driver with shared devices, and with faults. ``test_conformance.py`` has more.
VARIANTS = """
from dataclasses import replace
from dra_driver import api
from dra_sandbox.conformance import Conformance
from my_chip_driver import MyChipDriver as Good


class Shared(Good):
    def pools(self):
        (pool,) = super().pools()
        devices = tuple(replace(d, allow_multiple_allocations=True) for d in pool.devices)
        return [replace(pool, devices=devices)]


class Faulty(Good):
    def edits(self, claim, result):
        (self.context.plugin_dir / "slot").touch()
        node = api.DeviceNode("/dev/chip", "c", 0, 0, host_path="/dev/no-such-chip")
        return api.ContainerEdits(device_nodes=(node,))


class TestShared(Conformance):
    PROFILE = Shared


class TestFaulty(Conformance):
    PROFILE = Faulty
    WAIVED = {"exclusive-devices": "they are one chip"}

    def hardware(self, folder):
        return [path.name for path in folder.glob("slot")]


class TestMisspelt(TestShared):
    WAIVED = {"reboots": "it never does"}


def test_two_shares_keep_their_speeds(dra_sandbox):
    dra_sandbox.run_driver("node-1", Shared, {"count": "1"})
    share = {"deviceClassName": "any", "capacity": {"requests": {"memory": "1Gi"}}}
    fast = {"driver": Good.DRIVER_NAME, "parameters": {"speed": "High"}}
    devices = {
        "requests": [{"name": name, "exactly": share} for name in ("a", "b")],
        "config": [{"requests": ["b"], "opaque": fast}],
    }
    _, claim, _ = objects = list(yaml.safe_load_all(OBJECTS))
    claim["spec"]["devices"] = devices
    dra_sandbox.apply(*objects)
    env = dra_sandbox.container("user").env
    assert env == {"MY_CHIP_0_SPEED_FOR_A": "Low", "MY_CHIP_0_SPEED_FOR_B": "High"}
"""


def run(folder, *arguments):
    environment = {k: v for k, v in os.environ.items() if not k.startswith("PYTEST_")}
    command = [sys.executable, "-m", *arguments]
    return subprocess.run(
        command, cwd=folder, env=environment, capture_output=True, text=True, check=False
    )


@pytest.fixture
def project(tmp_path):
    arguments = ["my-chip", "--driver-name=chip.example.org", f"--directory={tmp_path / 'new'}"]
    assert dra("new-driver", *arguments).status == 0
    return tmp_path / "new"


def test_the_project_has_its_names_everywhere(project, monkeypatch):
    assert (project / "dragoman/manifests/chart/Chart.yaml").is_file()
    shutil.rmtree(project / "dragoman")
    planned = subprocess.check_output(["make", "--dry-run", "kind"], cwd=project, text=True)
    assert "dra manifests dragoman" in planned, "a clone of the project lacks that folder"
    assert "own-driver.sh my-chip my_chip_driver" in planned
    files = {str(p.relative_to(project)): p.read_text() for p in project.rglob("*") if p.is_file()}
    assert {".dockerignore", "Dockerfile", "my_chip_driver/driver.py", "values.yaml"} < set(files)
    assert not [name for name, text in files.items() if re.search("@[A-Z]", text)]
    monkeypatch.syspath_prepend(project)
    profile = "--profile=my_chip_driver:MyChipDriver"
    assert dra("lint", "--strict", str(project / "example.yaml"), profile).status == 0


def installed_from(monkeypatch, record):
    package = Mock(read_text=lambda _: record and json.dumps(record))
    monkeypatch.setattr("importlib.metadata.distribution", lambda _: package)


@pytest.mark.parametrize(
    ("url", "origin"),
    [
        ("https://me:s3cr@t@example.com:8443/a.git", "https://example.com:8443/a.git"),
        ("https://token@example.com/a.git?private_token=x#y", "https://example.com/a.git"),
        ("ssh://git:secret@example.com/a.git", "ssh://git@example.com/a.git"),
        ("git@example.com:team/a.git", "ssh://git@example.com/team/a.git"),
        ("https://example.com/it's \"$x", "https://example.com/it%27s%20%22%24x"),
    ],
)
def test_the_origin_has_no_credential(url, origin, tmp_path, monkeypatch):
    (tmp_path / ".git").mkdir()
    monkeypatch.setattr(install_origin, "_git", Mock(side_effect=[url, "abc"]))
    installed_from(monkeypatch, {"url": tmp_path.as_uri(), "dir_info": {}})
    assert install_origin.origin() == f"git+{origin}@abc"
    if "://" in url:
        installed_from(monkeypatch, {"url": url, "vcs_info": {"vcs": "git", "commit_id": "abc"}})
        assert install_origin.origin() == f"git+{origin}@abc"
        installed_from(monkeypatch, {"url": url, "archive_info": {}})
        assert install_origin.origin() == origin


@pytest.mark.parametrize(
    "url", ["helper::https://token@example.com/a", "https://me:a/b@example.com"]
)
def test_a_remote_with_a_credential_elsewhere_is_no_origin(url, tmp_path, monkeypatch):
    (tmp_path / ".git").mkdir()
    monkeypatch.setattr(install_origin, "_git", Mock(side_effect=[url, "abc"]))
    installed_from(monkeypatch, {"url": tmp_path.as_uri(), "dir_info": {}})
    assert install_origin.origin() == ""


def test_a_package_from_an_index_has_no_origin(monkeypatch):
    installed_from(monkeypatch, None)
    assert install_origin.origin() == ""


@pytest.mark.parametrize(
    ("record", "advice"),
    [
        ({"url": "https://me:s3cret@example.com/t/a.whl"}, "from https://example.com/t/a.whl\nIf"),
        ({"url": "file:///home/me/a.whl"}, "set origin in"),
        ({"url": "file:///a", "vcs_info": {"vcs": "git", "commit_id": "abc"}}, "set origin in"),
        (None, "set origin in"),
    ],
)
def test_it_says_what_a_colleague_will_be_told(record, advice, tmp_path, monkeypatch):
    installed_from(monkeypatch, record)
    monkeypatch.setattr("dra_cli.outputs.source_files.is_available", lambda: False)
    done = dra("new-driver", "acme", f"--directory={tmp_path}")
    assert done.status == 0
    assert advice in done.out


def test_make_tells_of_another_version_and_a_clone_what_to_install(project, tmp_path):
    def make(installed):
        program = tmp_path / "dra"
        program.write_text(f"#!/bin/sh\necho dra, version {installed}" if installed else "exit 127")
        program.chmod(0o755)
        variables = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
        command = ["make", "-C", project, "dragoman"]
        done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
        assert (done.returncode == 0) is (project / "dragoman").is_dir()
        return done.stderr

    file = project / "pyproject.toml"
    recorded = tomllib.loads(file.read_text())["tool"]["dragoman"]
    assert recorded == {"version": __version__, "origin": install_origin.origin()}
    assert make(__version__) == make(None) == ""
    assert f"has version {__version__}, but 9.0.0 is installed" in make("9.0.0")
    file.write_text(file.read_text().replace(f'"{__version__}"', '"0.0.1"'), newline="\r\n")
    assert "but pyproject.toml has 0.0.1." in make(__version__)
    shutil.rmtree(project / "dragoman")
    assert "needs dragoman 0.0.1," in make(None)
    assert f"pip install '{recorded['origin']}'" in make(None)


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (["Acme"], "use at most 32 of a-z"),
        (["../acme"], "use at most 32 of a-z"),
        (["dra"], "is taken"),
        (["acme", "--driver-name=A B"], "use a DNS subdomain"),
        (["full"], "full exists and is not empty"),
        (["acme", "--directory=full/file/below"], "cannot write full/file/below"),
    ],
)
def test_it_refuses_and_writes_nothing(arguments, error, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "full").mkdir()
    (tmp_path / "full" / "file").touch()
    done = dra("new-driver", *arguments)
    assert done.status == 2
    assert error in done.err
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["file", "full"]


#: Each line that ends in a comment must get an error from mypy, and no other line.
TYPED = """
from collections.abc import Sequence
from typing import assert_type
from dra_driver import api

COUNT = api.Option("count", "2", "", int)
MODEL = api.Option("model", "A1", "")
OPTIONS: Sequence[api.Option] = [COUNT, MODEL, api.Option("wipe", "no", "", api.parse_bool)]

def read(context: api.Context) -> None:
    assert_type(context.option(COUNT), int)
    assert_type(context.option(MODEL), str)

taint = api.DeviceTaint("a/b", "NoSchedule")
api.Pool("n", [api.Device("d", {"links": [1, 2]}, taints=[taint], binding_conditions=["Up"])])
api.ContainerEdits(mounts=[api.Mount("/a", "/a", ["rw"])], additional_gids=[44])
api.DeviceTaint("a/b", "NoSchedul")  # effect
api.DeviceNode("/dev/a", "char", 1, 3)  # kind
api.Hook("create", "/hook")  # stage
api.NodeSelectorRequirement("zone", "in")  # operator
api.Pool("n", [], skip_node_operations=["Prepare"])  # operation
api.Mount("/a", "/a", "rw")  # one string
"""
WRONG_METHODS = {
    "unprepare": "def unprepare(self, claim: api.ClaimReference, devices: int) -> None: ...",
    "prepare": "def prepare(self, claim: api.Claim) -> None: ...",
    "health": "def health(self, device: str) -> dict[str, api.Health]: return {}",
}


def mypy(project, *arguments):
    rooms = ("core", "driver", "protos", "sandbox", "service")  # mypy follows no editable install
    folders = ":".join(str(REPOSITORY / room) for room in rooms)
    settings = f'mypy_path = "{folders}"\nfollow_imports = "silent"\n'
    text = (project / "pyproject.toml").read_text()
    (project / "mypy.toml").write_text(text.replace("[tool.mypy]\n", f"[tool.mypy]\n{settings}"))
    return run(project, "mypy", "--config-file=mypy.toml", *arguments)


@pytest.mark.slow
def test_mypy_passes_the_project_and_finds_its_authors_mistakes(project):
    readme = (REPOSITORY / "README.md").read_text().partition("```python\n")[2].partition("```")[0]
    (project / "readme.py").write_text(readme)
    done = mypy(project, "--allow-untyped-defs", ".")
    assert done.returncode == 0, done.stdout

    (project / "typed.py").write_text(TYPED)
    found = mypy(project, "--allow-untyped-defs", "typed.py").stdout
    wrong = {number for number, line in enumerate(TYPED.splitlines(), 1) if "  # " in line}
    assert set(map(int, re.findall(r"typed\.py:(\d+): error", found))) == wrong, found

    file = project / "my_chip_driver" / "driver.py"
    generated = file.read_text()
    for name, method in WRONG_METHODS.items():
        without = generated.replace(f"def {name}(", "def unused(")
        file.write_text(f"{without}\n    {method}\n")
        found = mypy(project, "--allow-untyped-defs").stdout
        assert re.search(r"__init__\.py:\d+: error", found), name


def test_the_image_asks_the_index_only_if_the_wheels_are_not_enough(project, tmp_path):
    text = (project / "Dockerfile").read_text()
    (script,) = re.findall(r"RUN echo '(.*)' >/pip-install", text)
    assert "pip install" not in text.replace(script, "")
    python = tmp_path / "python3"
    python.write_text('#!/bin/sh\necho "$*"\ncase "$*" in *--no-index*missing) exit 1;; esac')
    python.chmod(0o755)

    def asks_index(package):
        command = ["/bin/sh", "-c", script, "pip-install", package]
        calls = subprocess.check_output(command, env={"PATH": tmp_path}, text=True).splitlines()
        return ["--no-index" not in call for call in calls]

    assert asks_index("downloaded") == [False]
    assert asks_index("missing") == [False, True]


@pytest.mark.go
def test_the_chart_accepts_its_values(project):
    text = helm.run(None, "template", "my-chip", helm.CHART, f"--values={project / 'values.yaml'}")
    found = {item["kind"]: item for item in yaml.safe_load_all(text) if item}
    assert found["DeviceClass"]["metadata"]["name"] == "chip.example.org"
    (container,) = found["DaemonSet"]["spec"]["template"]["spec"]["containers"]
    assert "--profile=my-chip" in container["args"]
    assert "Deployment" not in found
    assert container["securityContext"]["allowPrivilegeEscalation"] is False


@pytest.mark.go
@pytest.mark.parametrize("value", ["privileged=true", "capabilities.add={CAP_SYS_ADMIN}"])
def test_the_chart_takes_a_class_and_privileges(project, value):
    """The API server refuses these privileges beside ``allowPrivilegeEscalation: false``."""
    flags = f"--set=driver.securityContext.{value}", "--set=driver.profile=my.chip:Driver"
    text = helm.run(None, "template", "c", helm.CHART, f"--values={project}/values.yaml", *flags)
    (daemons,) = (item for item in yaml.safe_load_all(text) if item and item["kind"] == "DaemonSet")
    (container,) = daemons["spec"]["template"]["spec"]["containers"]
    assert "--profile=my.chip:Driver" in container["args"]
    assert "allowPrivilegeEscalation" not in container["securityContext"]


@pytest.mark.slow
def test_pytest_shows_failures_waivers_and_warnings(project):
    head = f"import yaml\nOBJECTS = {pods.ONE_DEVICE!r}\n"
    (project / "tests" / "test_variants.py").write_text(head + VARIANTS)
    chosen = (
        "(Shared and (two_shares or admin)) or (Misspelt and are_valid) or keep_their_speeds or "
        "(Faulty and (accepts or leaves_nothing or exclusive or health))"
    )
    done = run(project, "pytest", "-q", "-rs", "tests/test_variants.py", "-k", chosen)
    assert "1 failed, 3 passed, 3 skipped, 68 deselected, 1 warning, 1 error" in done.stdout, (
        done.stdout
    )
    for text in (
        "_\nunprepare leaves the hardware set up: slot\n(the check 'unprepare')",
        "Log of Faulty-driver-node-1",
        "exclusive-devices is waived: they are one chip",
        "health does not apply: the driver does not offer DRAResourceHealth",
        "PathWarning: a node would not start a container with my-chip-0",
        "TestMisspelt.WAIVED: there is no check 'reboots'",
    ):
        assert text in done.stdout
