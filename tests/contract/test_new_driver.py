"""``dra new-driver``, and the conformance tests that its project inherits.

``test_documented_commands.py`` runs the tests of a new project.
"""

import os
import subprocess
import sys

import pytest
import yaml

from dra_cli.app import main as dra
from dra_docs import ROOT
from testcluster import helm

#: Each subclass has one fault, and the test that must find it.
FAULTY = """
import shutil
from dra_driver import api
from dra_sandbox.conformance import Conformance
from my_chip_driver import MyChipDriver as Good


class InvalidFirst(Good):  # the log has the fault well before a slice has a device
    def pools(self):
        bad = [api.Pool(f"a-{n}", (api.Device("Not_Valid"),)) for n in range(20)]
        return [*bad, *super().pools()]


class InvalidLast(Good):  # and the other way round
    def pools(self):
        good = [api.Pool(f"a-{n}", (api.Device("valid"),)) for n in range(20)]
        return [*good, api.Pool("z", (api.Device("Not_Valid"),))]


class Once(Good):
    seen = set()

    def prepare(self, claim, results):
        if claim.reference.uid in self.seen:
            raise api.PreparationFailed("exists already")
        self.seen.add(claim.reference.uid)
        return super().prepare(claim, results)


class Strict(Good):
    def unprepare(self, claim, results):
        results[0]


class Forgetful(Once):
    def unprepare(self, claim, results):
        self.seen.remove(claim.uid)


class Folder(Good):
    def prepare(self, claim, results):
        path = self.context.plugin_dir / "run" / claim.reference.uid
        path.mkdir(parents=True)
        return [api.ContainerEdits(mounts=(api.Mount(str(path), "/run/chip"),))]

    def unprepare(self, claim, results):
        shutil.rmtree(self.context.plugin_dir / "run", ignore_errors=True)


class TestFaulty(Conformance):
    PROFILE = {}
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
    assert not dra(["new-driver", *arguments])
    return tmp_path / "new"


def test_the_project_has_its_names_everywhere(project, monkeypatch):
    files = {str(p.relative_to(project)): p.read_text() for p in project.rglob("*") if p.is_file()}
    assert {".dockerignore", "Dockerfile", "my_chip_driver/driver.py", "values.yaml"} < set(files)
    assert not [name for name, text in files.items() if "@" in text.replace("@dataclass", "")]
    monkeypatch.syspath_prepend(project)
    profile = "--profile=my_chip_driver:MyChipDriver"
    assert dra(["lint", "--strict", str(project / "example.yaml"), profile]) == 0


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
def test_it_refuses_and_writes_nothing(arguments, error, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "full").mkdir()
    (tmp_path / "full" / "file").touch()
    assert dra(["new-driver", *arguments]) == 2
    assert error in capsys.readouterr().err
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["file", "full"]


@pytest.mark.slow
def test_the_project_and_the_driver_of_the_readme_pass_mypy(project):
    readme = (ROOT / "README.md").read_text().partition("```python\n")[2].partition("```")[0]
    (project / "readme.py").write_text(readme)
    rooms = ("core", "driver", "protos", "sandbox", "service")  # mypy follows no editable install
    settings = (
        f'mypy_path = "{":".join(str(ROOT / room) for room in rooms)}"\nfollow_imports = "silent"\n'
    )
    file = project / "pyproject.toml"
    file.write_text(file.read_text().replace("[tool.mypy]\n", f"[tool.mypy]\n{settings}"))
    done = run(project, "mypy", "--allow-untyped-defs", "my_chip_driver", "tests", "readme.py")
    assert done.returncode == 0, done.stdout


@pytest.mark.go
def test_the_chart_accepts_its_values(project):
    text = helm.run(None, "template", "my-chip", helm.CHART, f"--values={project / 'values.yaml'}")
    found = {item["kind"]: item for item in yaml.safe_load_all(text) if item}
    assert found["DeviceClass"]["metadata"]["name"] == "chip.example.org"
    (container,) = found["DaemonSet"]["spec"]["template"]["spec"]["containers"]
    assert "--profile=my-chip" in container["args"]
    assert "Deployment" not in found


@pytest.mark.slow
@pytest.mark.parametrize(
    ("driver", "test", "message"),
    [
        ("InvalidFirst", "valid", "device rejected"),
        ("InvalidLast", "valid", "device rejected"),
        ("Once", "twice", "exists already"),
        ("Strict", "unknown", "unprepare() raised an exception"),
        ("Forgetful", "restart", "KeyError"),
        ("Folder", "reboot", "FileExistsError"),
        ("Folder", "side_by_side", "these mounts do not exist"),
    ],
)
def test_the_conformance_tests_find_a_fault(project, driver, test, message):
    (project / "tests" / "test_faulty.py").write_text(FAULTY.replace("{}", driver))
    passes = " or side_by_side" if test == "restart" else ""  # although a claim was stuck
    done = run(project, "pytest", "-q", "tests/test_faulty.py", "-k", test + passes)
    assert f"1 failed, {'1 passed, 4' if passes else '5'} deselected in" in done.stdout, done.stdout
    assert message in done.stdout
    assert f"Log of {driver}-driver-node-1" in done.stdout
