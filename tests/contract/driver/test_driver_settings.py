"""Settings: their sources, and messages about invalid ones.

The messages are in ``tests/data/driver/refusals.json``, with ``<tmp>`` for folders and
``<options>`` for the options of profile gpu.
"""

from __future__ import annotations

import importlib.metadata
import json
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from dra_driver.profiles.gpu import GpuProfile
from dra_testing.driver.kubelet import Claim
from dra_testing.driver.node_folders import VENDOR, VENDOR_PROGRAM, DriverHarness, run_to_end
from dra_testing.programs.program import PROGRAM, Program
from testcluster import kubeconfig
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY

if TYPE_CHECKING:
    from testcluster.cluster import Cluster

Start = Callable[..., Program]

GOLDEN = REPOSITORY / "tests" / "data" / "driver" / "refusals.json"
FLAGS = {
    "--admission-policy",
    "--boot-id-file",
    "--cdi-dir",
    "--claim-timeout",
    "--on-orphan",
    "--orphan-interval",
    "--health-interval",
    "--health-recovery",
    "--config",
    "--driver-name",
    "--generations",
    "--help",
    "--http-address",
    "--kubeconfig",
    "--identity",
    "--kubelet-root",
    "--leader-election",
    "--lease-name",
    "--lease-namespace",
    "--log-format",
    "--log-level",
    "--no-node",
    "--node-name",
    "--on-stop",
    "--option",
    "--pod-uid",
    "--profile",
    "--registration-timeout",
    "--repeat-calls",
    "--rescan-interval",
    "--version",
}


@dataclass(frozen=True)
class Wrong:
    """An invalid setting. ``<tmp>`` is a folder; ``files`` are created in it (None: a folder).

    The other settings are valid unless ``arguments`` sets them. ``read_only`` is a
    folder below ``<tmp>`` on a file system that cannot be written.
    """

    arguments: Sequence[str] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    files: Mapping[str, bytes | None] = field(default_factory=dict)
    without: Sequence[str] = ()
    read_only: str = ""


def _config(content: str | bytes) -> Wrong:
    data = content.encode() if isinstance(content, str) else content
    return Wrong(["--config=<tmp>/settings.yaml"], files={"settings.yaml": data})


def _credentials(content: bytes | None) -> Wrong:
    return Wrong(["--kubeconfig=<tmp>/admin.conf"], files={"admin.conf": content})


def _broken_credentials(**changes: Any) -> Wrong:
    content = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "c", "cluster": {"server": "https://127.0.0.1:1"}}],
        "users": [{"name": "u", "user": {}}],
        "contexts": [{"name": "d", "context": {"cluster": "c", "user": "u"}}],
        "current-context": "d",
    }
    return _credentials(json.dumps(content | changes).encode())


def _no_node(*arguments: str) -> Wrong:
    return Wrong(["--no-node", *arguments], without=["--node-name", "--kubelet-root", "--cdi-dir"])


WRONG: dict[str, Wrong] = {
    "no node name": Wrong(without=["--node-name"]),
    "node settings without a node": Wrong(["--no-node"]),
    "node settings without a node, from the environment": Wrong(
        ["--lease-namespace=n"],
        environment={
            "DRA_DRIVER_NO_NODE": "true",
            "DRA_DRIVER_NODE_NAME": "n1",
            "DRA_DRIVER_CDI_DIR": "/cdi",
        },
        without=["--node-name", "--kubelet-root", "--cdi-dir"],
    ),
    "node settings without a node, from the file": Wrong(
        ["--config=<tmp>/settings.yaml"],
        files={"settings.yaml": b"no-node: true\nnode-name: n1\n"},
        without=["--node-name", "--kubelet-root", "--cdi-dir"],
    ),
    "a Lease on a node": Wrong(["--lease-name=l"]),
    "no leader election on a node": Wrong(["--no-leader-election"]),
    "no node and no namespace": _no_node(),
    "no node and a wrong namespace": _no_node("--lease-namespace=A_b"),
    "no node and a wrong lease name": _no_node("--lease-namespace=n", "--lease-name=A_b"),
    "no node for a profile that needs one": _no_node("--lease-namespace=n"),
    "node name in capitals": Wrong(["--node-name=Node_1"]),
    "driver name with underscore": Wrong(["--driver-name=gpu_driver"]),
    "driver name too long": Wrong([f"--driver-name={'a' * 64}"]),
    "pod UID that leads elsewhere": Wrong(["--pod-uid=../x"]),
    "unknown flag": Wrong(["--nod-name=n"]),
    "flag without value": Wrong(["--profile"]),
    "stray argument": Wrong(["start"]),
    "unknown profile": Wrong(["--profile=fpga"]),
    "unknown log level": Wrong(["--log-level=loud"]),
    "unknown log level in the environment": Wrong(environment={"DRA_DRIVER_LOG_LEVEL": "loud"}),
    "rescan interval that is no number": Wrong(["--rescan-interval=often"]),
    "HTTP address without a port": Wrong(["--http-address=localhost"]),
    "HTTP address with a port out of range": Wrong(["--http-address=127.0.0.1:65536"]),
    "HTTP address with a port that is no number": Wrong(["--http-address=127.0.0.1:http"]),
    "option without value": Wrong(["--option=count"]),
    "option without name": Wrong(["--option==3"]),
    "option without value in the environment": Wrong(environment={"DRA_DRIVER_OPTION": "count"}),
    "unknown option": Wrong(["--option=colour=red"]),
    "option count negative": Wrong(["--option=count=-1"]),
    "option count too large": Wrong(["--option=count=10001"]),
    "option count no number": Wrong(["--option=count=many"]),
    "option model empty": Wrong(["--option=model="]),
    "option model too long": Wrong([f"--option=model={'x' * 65}"]),
    "option driver-version no version": Wrong(["--option=driver-version=new"]),
    "option memory no quantity": Wrong(["--option=memory=80GB"]),
    "kubeconfig missing": Wrong(["--kubeconfig=<tmp>/nowhere"]),
    "kubeconfig missing, from the environment": Wrong(
        environment={"KUBECONFIG": "<tmp>/nowhere"}, without=["--kubeconfig"]
    ),
    "kubeconfig is a folder": _credentials(None),
    "kubeconfig is no YAML": _credentials(b"{{{\n}"),
    "kubeconfig is text": _credentials(b"hello\n"),
    "kubeconfig is binary": _credentials(b"\x00\xff\xfe"),
    "kubeconfig is empty": _credentials(b""),
    "kubeconfig without current context": _broken_credentials(**{"current-context": ""}),
    "kubeconfig with unknown context": _broken_credentials(**{"current-context": "prod"}),
    "kubeconfig with a certificate file that is missing": _broken_credentials(
        users=[{"name": "u", "user": {"client-certificate": "none.crt", "client-key": "no.key"}}]
    ),
    "no kubeconfig anywhere": Wrong(environment={"HOME": "<tmp>"}, without=["--kubeconfig"]),
    "in a pod without a token": Wrong(
        environment={
            "KUBERNETES_SERVICE_HOST": "127.0.0.1",
            "KUBERNETES_SERVICE_PORT": "1",
            "HOME": "<tmp>",
        },
        without=["--kubeconfig"],
    ),
    "kubelet root below a file": Wrong(["--kubelet-root=<tmp>/file/k"], files={"file": b""}),
    "kubelet root that is read-only": Wrong(["--kubelet-root=<tmp>/ro"], read_only="ro"),
    "socket path too long": Wrong([f"--kubelet-root=<tmp>/{'deep/' * 20}"]),
    "CDI folder is a file": Wrong(["--cdi-dir=<tmp>/file"], files={"file": b""}),
    "CDI folder below a file": Wrong(["--cdi-dir=<tmp>/file/cdi"], files={"file": b""}),
    "CDI folder that is read-only": Wrong(["--cdi-dir=<tmp>/ro"], read_only="ro"),
    "settings file missing": Wrong(["--config=<tmp>/nowhere"]),
    "settings file missing, from the environment": Wrong(
        environment={"DRA_DRIVER_CONFIG": "<tmp>/nowhere"}
    ),
    "settings file is a folder": Wrong(["--config=<tmp>/folder"], files={"folder": None}),
    "settings file is no YAML": _config("node-name: [\n"),
    "settings file is binary": _config(b"\x00\xff\xfe"),
    "settings file with a tag of Python": _config("node-name: !!python/object:os.system ls\n"),
    "settings file is a list": _config("- node-name\n- n1\n"),
    "settings file is a word": _config("hello\n"),
    "settings file too large": _config(f"# {'x' * 2**20}\n"),
    "settings file nested too deep": _config("[" * 100_000),
    "settings file with an unknown key": _config("nodename: n1\n"),
    "settings file that names another": _config("config: other.yaml\n"),
    "settings file that asks for the version": _config("version: true\n"),
    "settings file with options as a list": _config("options: [count]\n"),
    "settings file with an unknown option": _config("options: {colour: red}\n"),
    "settings file with a bad option": _config("options: {count: many}\n"),
    "settings file with a bad log level": _config("log-level: loud\n"),
}

#: Values of the wrong type in a settings file, and a part of the message.
WRONG_KINDS: dict[str, str] = {
    "rescan-interval: [1]": "rescan-interval",
    "rescan-interval: {a: 1}": "rescan-interval",
    "rescan-interval: .nan": "rescan-interval",
    "rescan-interval: .inf": "rescan-interval",
    "rescan-interval: 1e300": "rescan-interval",
    "log-level: {a: 1}": "log-level",
    "log-level: [debug]": "log-level",
    "kubelet-root: [a]": "kubelet-root",
    "cdi-dir: {a: b}": "cdi-dir",
    "kubeconfig: [a]": "kubeconfig",
    "driver-name: [a]": "driver",
    "profile: [gpu]": "profile",
    "pod-uid: [a]": "pod",
    "http-address: [a]": "http-address",
    "http-address: 8080": "http-address",
    "options: {count: [1, 2]}": "count",
    "options:\n  model:\n    - a": "option model must be a single value; quote it",
}

#: Settings without a value in the file.
EMPTY = ["rescan-interval", "log-level", "log-format", "profile", "driver-name", "options"]

WRONG_ALONE: dict[str, Wrong] = {
    "folder whose name is not UTF-8": Wrong(["--kubelet-root=<tmp>/" + os.fsdecode(b"\xff")]),
    "folder with a line break": Wrong(["--kubelet-root=<tmp>/file\nx/k"], files={"file\nx": b""}),
    "rescan interval zero": Wrong(["--rescan-interval=0"]),
    "rescan interval nan": Wrong(["--rescan-interval=nan"]),
    "rescan interval inf": Wrong(["--rescan-interval=inf"]),
    "rescan interval huge": Wrong(["--rescan-interval=1e300"]),
}

ALL = WRONG | WRONG_ALONE | {f"file: {text}": _config(f"{text}\n") for text in WRONG_KINDS}


def outcome(wrong: Wrong) -> tuple[subprocess.CompletedProcess[str], str]:
    """Run the driver; returns its result, and the folder that it used."""
    with tempfile.TemporaryDirectory(prefix="drv") as name:
        folder = Path(name)

        def fill(text: str) -> str:
            return text.replace("<tmp>", name)

        for file, content in wrong.files.items():
            if content is None:
                (folder / file).mkdir()
            else:
                (folder / file).write_bytes(content)
        usual = {
            "--node-name": "n1",
            "--kubeconfig": str(kubeconfig.write(folder / "kubeconfig")),
            "--kubelet-root": f"{name}/k",
            "--cdi-dir": f"{name}/cdi",
        }
        # Flags must not override the file.
        in_file = wrong.files.get("settings.yaml") or b""
        covered = {flag for flag in usual if in_file.startswith(f"{flag[2:]}:".encode())}
        given = [f"{k}={v}" for k, v in usual.items() if k not in {*wrong.without, *covered}]
        given += [fill(argument) for argument in wrong.arguments]
        if wrong.read_only:
            (folder / wrong.read_only).mkdir()
            return run_to_end(given, program=read_only(folder / wrong.read_only)), name
        return run_to_end(given, {k: fill(v) for k, v in wrong.environment.items()}), name


def read_only(folder: Path) -> list[str]:
    """The program with a read-only file system mounted at ``folder``."""
    more = [] if os.geteuid() == 0 else ["--map-root-user"]
    mount = f"mount -t tmpfs -o ro none {shlex.quote(str(folder))}"
    wrapper = ["unshare", "--mount", *more, "sh", "-c", f'{mount} && exec "$@"', "sh"]
    tried = subprocess.run(["env", *wrapper, "true"], capture_output=True, text=True, check=False)
    if tried.returncode:
        pytest.skip(f"mounting needs root or user namespaces: {tried.stderr.strip()}")
    return [*wrapper, *PROGRAM]


def refusal(wrong: Wrong) -> str:
    """The message of the driver, with ``<tmp>`` for the folder."""
    done, folder = outcome(wrong)
    assert "Traceback" not in done.stderr, done.stderr
    assert done.returncode == 2, done.stderr
    assert done.stdout == ""
    assert done.stderr.endswith("\n")
    assert done.stderr.count("\n") == 1, done.stderr
    assert done.stderr.startswith("dra-driver: ")
    assert len(done.stderr) < 1000
    words = done.stderr.removeprefix("dra-driver: ").split()
    text = " ".join(words).replace(folder, "<tmp>")
    text = text.replace(", ".join(option.name for option in GpuProfile.OPTIONS), "<options>")
    return re.sub(r"has \d+ bytes", "has N bytes", text)


@pytest.mark.slow(keep=5)
@pytest.mark.parametrize("name", WRONG)
def test_an_invalid_setting_is_reported_on_one_line_with_status_2(name: str) -> None:
    assert refusal(ALL[name]) == json.loads(GOLDEN.read_text())[name]


def test_the_golden_file_has_no_other_lines() -> None:
    assert sorted(json.loads(GOLDEN.read_text())) == sorted(WRONG)


@pytest.mark.slow
@pytest.mark.parametrize("name", WRONG_ALONE)
def test_an_unusual_setting_is_reported_on_one_line_with_status_2(name: str) -> None:
    assert refusal(ALL[name])


@pytest.mark.slow(keep=2)
@pytest.mark.parametrize("text", WRONG_KINDS)
def test_a_value_of_the_wrong_type_in_the_file_is_named(text: str) -> None:
    assert WRONG_KINDS[text] in refusal(ALL[f"file: {text}"])


def test_settings_without_a_value_in_the_file_have_their_defaults(
    short_path: Path, start_driver: Start
) -> None:
    harness = DriverHarness(short_path)
    file = short_path / "settings.yaml"
    file.write_text("".join(f"{name}:\n" for name in EMPTY))

    driver = start_driver(*harness.arguments(f"--config={file}"))

    assert driver.wait_for("serving")["driver"] == GpuProfile.DRIVER_NAME
    assert driver.events("thread failed") == []
    assert driver.stop() == 0


def test_without_its_extra_the_program_names_the_package_to_install() -> None:
    path = os.pathsep.join(str(REPOSITORY / part) for part in ("core", "driver", "protos"))
    environment = {"PYTHONPATH": path, "PATH": os.environ["PATH"]}
    done = subprocess.run(
        [sys.executable, "-S", "-m", "dra_driver", "--node-name=n1"],
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 2
    assert done.stdout == ""
    pattern = (
        r"dra-driver: the package '\w+' is missing; "
        r"in dragoman's source directory, run: pip install \.\n"
    )
    assert re.fullmatch(pattern, done.stderr), done.stderr


@pytest.fixture
def broken_package(tmp_path: Path) -> Mapping[str, str]:
    """An environment with a profile that cannot be imported."""
    info = tmp_path / "broken-1.0.dist-info"
    info.mkdir()
    (info / "METADATA").write_text("Metadata-Version: 2.1\nName: broken\nVersion: 1.0\n")
    (info / "entry_points.txt").write_text("[dragoman.profiles]\nbroken = no_such_module:X\n")
    return {
        "PYTHONPATH": os.pathsep.join([str(tmp_path), *filter(None, [os.getenv("PYTHONPATH")])])
    }


@pytest.mark.slow
def test_a_profile_that_cannot_be_imported_is_reported_on_one_line_with_status_2(
    broken_package: Mapping[str, str],
) -> None:
    done = run_to_end(["--node-name=n1", "--profile=broken"], broken_package)
    assert "Traceback" not in done.stderr
    assert done.returncode == 2
    assert done.stderr.count("\n") == 1
    assert "broken" in done.stderr
    assert "no_such_module" in done.stderr


@pytest.mark.slow
def test_a_profile_that_cannot_be_imported_does_not_break_the_help(
    broken_package: Mapping[str, str],
) -> None:
    done = run_to_end(["--help"], broken_package)
    assert done.returncode == 0
    assert "Profile gpu" in done.stdout


@pytest.mark.parametrize("flag", ["--help", "-h"])
def test_help_has_every_flag_and_every_option_of_every_profile(flag: str) -> None:
    done = run_to_end([flag])
    assert done.returncode == 0
    assert done.stderr == ""
    described = set(re.findall(r"^ +(?:-h, )?(--[a-z-]+)", done.stdout, re.MULTILINE))
    assert described == FLAGS
    for option in GpuProfile.OPTIONS:
        assert f"{option.name}={option.default}" in done.stdout
        assert option.help.split()[0] in done.stdout
    assert max(map(len, done.stdout.splitlines())) <= 100


def test_help_of_a_vendors_program_has_the_vendors_profiles() -> None:
    done = run_to_end(["--help"], VENDOR_PROGRAM["environment"], VENDOR_PROGRAM["program"])
    assert done.returncode == 0
    for part in ("Profile vendor (for tests)", "Profile plain", "colour=red"):
        assert part in done.stdout
    assert "Profile gpu" not in done.stdout


def vendor_program(statement: str) -> tuple[str, ...]:
    """A vendor's program that runs a statement before it starts."""
    lines = (
        "import os, time; from dra_driver import api",
        "from dra_driver.profiles.gpu import GpuProfile as Mine; profiles = {'mine': Mine}",
        statement,
        "raise SystemExit(api.main(profiles=profiles))",
    )
    return sys.executable, "-c", "\n".join(lines)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mistake", "message"),
    [
        ("del Mine.OPTIONS", "add OPTIONS = () to its class"),
        ("del Mine.unprepare", "has no method unprepare()"),
        (
            "async def f(*_): pass\nMine.unprepare = f",
            "unprepare() of profile 'mine' is an async def",
        ),
        (
            "Mine.unprepare = lambda self, claim, devices: None",
            "unprepare() of profile 'mine' cannot",
        ),
        ("Mine.health = lambda self, device: {}", "health() of profile 'mine' cannot be called"),
        ("Mine.OPTIONS = Mine.OPTIONS[0]", "must be a tuple; add a comma"),
        ("profiles['other'] = Mine", "--profile is missing"),
    ],
)
def test_mistakes_of_vendors_are_named(short_path: Path, mistake: str, message: str) -> None:
    done = run_to_end(DriverHarness(short_path).arguments(), program=vendor_program(mistake))
    assert (done.returncode, done.stderr.count("\n")) == (2, 1), done.stderr
    assert message in done.stderr


@pytest.mark.slow
def test_sigterm_ends_a_constructor_that_waits(short_path: Path, start_driver: Start) -> None:
    program = vendor_program("Mine.__init__ = lambda *_: print('x', flush=True) or time.sleep(99)")
    driver = start_driver(*DriverHarness(short_path).arguments(), program=program)
    driver.wait_for("x")
    assert driver.stop(20) == 0


@pytest.mark.slow
def test_with_umask_0_only_the_owner_may_write(short_path: Path, start_driver: Start) -> None:
    harness = DriverHarness(short_path)
    # A later chmod would leave a moment in which others can connect.
    program = vendor_program("os.umask(0); os.chmod = lambda *_, **__: None")
    start_driver(*harness.arguments(), program=program).wait_for("serving")
    folders = harness.kubelet_root, harness.plugin_dir.parent, harness.plugin_dir, harness.cdi
    paths = *folders, harness.service(), harness.registration()
    assert not [path for path in paths if path.stat().st_mode & 0o022]


def test_version_is_that_of_the_package() -> None:
    done = run_to_end(["--version"], program=("env", *PROGRAM))  # in a new interpreter
    assert done.returncode == 0
    assert done.stderr == ""
    assert importlib.metadata.version("dragoman") in done.stdout


@pytest.mark.parametrize("name", ["VERSION", "HELP"])
def test_help_and_version_have_no_variables(
    short_path: Path, start_driver: Start, name: str
) -> None:
    """A manifest may use DRA_DRIVER_VERSION for something else."""
    environment = {f"DRA_DRIVER_{name}": "1"}
    driver = start_driver(*DriverHarness(short_path).arguments(), environment=environment)
    driver.wait_for("serving")


@pytest.mark.parametrize("given", ["default", "file", "environment", "flag"])
def test_flags_win_over_environment_over_file_over_defaults(
    short_path: Path, start_driver: Start, given: str
) -> None:
    harness = DriverHarness(short_path)
    file = short_path / "settings.yaml"
    order = ["default", "file", "environment", "flag"]
    known = order[: order.index(given) + 1]
    lines = [f"kubelet-root: {harness.kubelet_root}"]
    lines += ["driver-name: file.example.com"] if "file" in known else []
    file.write_text("\n".join(lines))
    environment = {
        "DRA_DRIVER_NODE_NAME": "node-of-the-environment",
        "DRA_DRIVER_CONFIG": str(file),
    }
    if "environment" in known:
        environment["DRA_DRIVER_DRIVER_NAME"] = "environment.example.com"
    arguments = [f"--kubeconfig={harness.credentials}", f"--cdi-dir={harness.cdi}"]
    if "flag" in known:
        arguments.append("--driver-name=flag.example.com")

    serving = start_driver(*arguments, environment=environment).wait_for("serving")

    expected = GpuProfile.DRIVER_NAME if given == "default" else f"{given}.example.com"
    assert serving["driver"] == expected
    assert serving["node"] == "node-of-the-environment"
    assert serving["socket"] == f"{harness.kubelet_root}/plugins/{expected}/dra.sock"


@pytest.fixture
def on_node(short_path: Path, control_plane: Cluster) -> Iterator[tuple[DriverHarness, Cluster]]:
    """A harness whose Node exists, and the cluster."""
    harness = DriverHarness(short_path, control_plane.kubeconfig)
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": harness.node}}
    control_plane.api("POST", "/api/v1/nodes", node)
    yield harness, control_plane
    control_plane.api("DELETE", f"/api/v1/nodes/{harness.node}")
    # The garbage collector deletes the slices.
    wait_for("the slices are deleted", lambda: not slices(harness, control_plane))


_SLICES = "/apis/resource.k8s.io/v1/resourceslices"


def slices(harness: DriverHarness, cluster: Cluster) -> list[dict[str, Any]]:
    listed = cluster.api("GET", f"{_SLICES}?fieldSelector=spec.nodeName={harness.node}")
    found: list[dict[str, Any]] = listed["items"]
    return found


def published(harness: DriverHarness, cluster: Cluster) -> list[tuple[str, str]]:
    """Model and memory of each published device."""
    return [
        (device["attributes"]["model"]["string"], device["capacity"]["memory"]["value"])
        for item in slices(harness, cluster)
        for device in item["spec"]["devices"]
    ]


def test_options_of_file_and_flags_are_merged_and_sighup_reloads_them(
    on_node: tuple[DriverHarness, Cluster], start_driver: Start, tmp_path: Path
) -> None:
    harness, cluster = on_node
    file = tmp_path / "settings.yaml"
    file.write_text("options: {count: 2, model: FROM-FILE}\n")
    driver = start_driver(*harness.arguments(f"--config={file}", "--option=count=3"))
    wait_for("devices", lambda: published(harness, cluster) == [("FROM-FILE", "80Gi")] * 3)

    file.write_text("options: {count: 5, model: NEW, memory: 40Gi}\n")
    driver.signal(signal.SIGHUP)

    driver.wait_for("settings reloaded")
    wait_for(
        "other devices", lambda: published(harness, cluster) == [("NEW", "40Gi")] * 3, timeout=5
    )
    assert (
        driver.events("SIGHUP reloads only profile options; restart to apply other settings") == []
    )


def test_options_of_environment_and_flags_are_merged(
    on_node: tuple[DriverHarness, Cluster], start_driver: Start
) -> None:
    harness, cluster = on_node
    environment = {"DRA_DRIVER_OPTION": "model=FROM-ENV count=5"}
    start_driver(*harness.arguments("--option=count=2"), environment=environment)
    wait_for("devices", lambda: published(harness, cluster))
    assert published(harness, cluster) == [("FROM-ENV", "80Gi")] * 2


@pytest.mark.parametrize("content", ["options: {count: many}\n", "options: [\n", "nodename: x\n"])
def test_invalid_settings_are_not_reloaded(
    short_path: Path, start_driver: Start, content: str
) -> None:
    harness = DriverHarness(short_path, driver=VENDOR)
    file = short_path / "settings.yaml"
    file.write_text(f"options: {{folder: {short_path}}}\n")
    driver = start_driver(
        *harness.arguments("--profile=vendor", f"--config={file}"), **VENDOR_PROGRAM
    )
    driver.wait_for("serving")

    file.write_text(content)
    driver.signal(signal.SIGHUP)

    record = driver.wait_for("failed to reload settings")
    assert record["level"] == "error"
    assert (
        harness.kubelet().unprepare(Claim("default", "claim", "some-uid"))["some-uid"].error == ""
    )
    assert harness.calls() == ["unprepare some-uid"]

    file.write_text(f"options: {{folder: {short_path}, count: 2}}\n")
    driver.signal(signal.SIGHUP)
    driver.wait_for("settings reloaded")


def test_a_reload_does_not_change_the_profile(short_path: Path, start_driver: Start) -> None:
    harness = DriverHarness(short_path, driver=VENDOR)
    file = short_path / "settings.yaml"
    file.write_text(f"profile: vendor\noptions: {{folder: {short_path}}}\n")
    driver = start_driver(*harness.arguments(f"--config={file}"), **VENDOR_PROGRAM)
    driver.wait_for("serving")

    file.write_text("profile: plain\noptions: {colour: blue}\n")
    driver.signal(signal.SIGHUP)

    driver.wait_for("SIGHUP reloads only profile options; restart to apply other settings")
    # The next reload shows that this one has ended.
    driver.signal(signal.SIGHUP)
    driver.wait_for("SIGHUP reloads only profile options; restart to apply other settings", 2)
    assert (
        harness.kubelet().unprepare(Claim("default", "claim", "some-uid"))["some-uid"].error == ""
    )


def test_every_line_that_a_serving_driver_writes_is_json(
    short_path: Path, start_driver: Start
) -> None:
    """Including errors about settings that cannot be reloaded."""
    harness = DriverHarness(short_path)
    file = short_path / "settings.yaml"
    file.write_text("options: {count: 2}\n")
    driver = start_driver(*harness.arguments(f"--config={file}"))
    driver.wait_for("serving")

    file.write_text("options: {count: many}\n")
    driver.signal(signal.SIGHUP)

    record = driver.wait_for("failed to reload settings")
    assert [line for line in driver.records() if "raw" in line] == []
    assert "count='many'" in str(record)
