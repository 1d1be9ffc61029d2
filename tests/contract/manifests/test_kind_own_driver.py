"""``make kind`` of a new driver's project, without Docker. ``test_kind.py`` runs it for real."""

import pytest
import yaml

from dra_testing.e2e.kind_programs import FakePrograms, pods
from testcluster import helm
from testcluster.repository import MANIFESTS

RUNNING = pods("NEW on-control-plane|control-plane|true|0||", "NEW on-worker|worker|true|0||")
CLUSTER = """
case "$*" in
  *"get -f example.yaml"*) printf 'ResourceClaim default fast\\nPod default user\\n' ;;
  *"{.spec.nodeName}") echo worker ;;
  *"args[*]"*) printf '%s\\n' --profile=acme --http-address=:8080 --driver-name=acme.org ;;
  *" logs "*) echo "the log of $6" ;;
esac
"""


@pytest.fixture
def programs(tmp_path):
    made = FakePrograms(tmp_path)
    (made.tree / "acme_driver").mkdir()
    for name in ("Dockerfile", "values.yaml", "example.yaml", "acme_driver/__main__.py"):
        (made.tree / name).write_text("first")
    made.add("kubectl", RUNNING + CLUSTER)
    return made


def make_kind(programs, **variables):
    return programs.run("acme", "acme_driver", script="own-driver.sh", **variables)


def test_it_installs_the_driver_and_an_edit_needs_no_image(programs):
    done = make_kind(programs)
    assert done.returncode == 0, done.stderr
    steps = ("docker build", "kind create", "kind load", "exec --interactive worker", "upgrade")
    steps += ("rollout status", "--admission-policy --profile=acme --driver-name=acme.org")
    steps += ("apply -f SCRATCH/policy.yaml", "apply -f example.yaml", "wait pod/user")
    order = [programs.calls().index(programs.calls(step)[0]) for step in steps]
    assert order == sorted(order)
    assert "the log of user" in done.stdout
    assert "the log of on-worker" in done.stdout
    assert not programs.calls("push")
    before = {name: programs.value(name) for name in ("image.tag", "code", "image-id")}

    programs.add("kind", '[ "$2" != clusters ] || echo dragoman')
    (programs.tree / "acme_driver" / "__main__.py").write_text("second")
    assert make_kind(programs).returncode == 0
    assert [name for name in before if programs.value(name) == before[name]] == ["image.tag"]
    assert programs.calls("kind create") == programs.calls("kind load") == []
    assert programs.calls(" delete ") == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("containers", "chosen"),
    [(["attacher", "driver", "publisher"], "driver"), (["attacher", "publisher"], "publisher")],
    ids=["with a DaemonSet", "without one"],
)
def test_the_attacher_is_not_taken_for_the_driver(programs, containers, chosen):
    running = pods(*(f"NEW {name}-pod|worker|true|0|||{name}" for name in containers))
    programs.add("kubectl", running + CLUSTER)
    done = make_kind(programs)
    assert programs.calls(f"exec {chosen}-pod", "--admission-policy")
    assert f"the log of {chosen}-pod" in done.stdout


def test_the_archive_for_the_nodes_has_no_extended_attributes(programs):
    """The tar of macOS adds them unasked."""
    (programs.state / "bin" / "tar").unlink()
    programs.add("tar", 'PATH=/usr/bin:/bin; exec tar "$@"')
    assert make_kind(programs).returncode == 0
    assert programs.calls("--no-xattrs", "-cf SCRATCH/code.tar")


@pytest.mark.slow
def test_compiled_modules_are_no_edit(programs):
    make_kind(programs)
    before = programs.value("image-id")
    (programs.tree / "acme_driver" / "__pycache__").mkdir()
    (programs.tree / "acme_driver" / "__pycache__" / "a.pyc").touch()
    make_kind(programs)
    assert programs.value("image-id") == before


@pytest.mark.parametrize(
    "pod",
    [
        "NEW bad|worker|false|1|CrashLoopBackOff|",
        "NEW bad|worker|false|1||Error",
        "NEW bad|worker|false|0|CreateContainerError|",
    ],
)
@pytest.mark.slow(keep=1)
def test_a_driver_that_does_not_start_ends_it_with_its_log(programs, pod):
    earlier = pods("1 earlier|worker|false|9|CrashLoopBackOff|", pod)
    programs.add("kubectl", f'[ "$5" != rollout ] || echo Waiting\n{earlier}{CLUSTER}')
    done = make_kind(programs)
    assert done.returncode == 1
    assert "pod bad does not start on worker" in done.stderr
    assert "the log of bad" in done.stderr
    assert programs.calls("example.yaml") == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("previous", "current"),
    [("SyntaxError", ""), ("unable to retrieve container logs for containerd://1", "SyntaxError")],
    ids=["it has just started again", "the earlier container is gone"],
)
def test_the_log_is_that_of_a_container_that_has_ended(programs, previous, current):
    answers = f'*--previous) echo "{previous}";; *logs*) echo "{current}";; *rollout*) echo Waiting'
    crashing = pods("NEW bad|worker|false|1|CrashLoopBackOff|")
    programs.add("kubectl", f'case "$*" in {answers};; esac\n{crashing}')
    assert "last lines of its log\nSyntaxError\n" in make_kind(programs).stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    "containers",
    [
        "false|1||Error|broken|false|0|PodInitializing||driver",
        "true|1||Completed|setup|true|0|||agent|false|1|CrashLoopBackOff||broken",
    ],
    ids=["init container", "after others that are fine"],
)
def test_the_log_is_that_of_the_container_that_fails(programs, containers):
    answers = '*logs*) echo "the log with $7";; *rollout*) echo Waiting'
    crashing = pods(f"NEW bad|worker|{containers}")
    programs.add("kubectl", f'case "$*" in {answers};; esac\n{crashing}')
    printed = make_kind(programs).stderr
    assert "the log with --container=broken" in printed
    assert "logs bad -c broken" in printed


@pytest.mark.slow
def test_a_driver_that_is_never_ready_ends_it_with_its_log(programs):
    common = programs.tree / "manifests" / "kind" / "common.sh"
    common.write_text(common.read_text().replace("patience=180", "patience=0"))
    running = pods("NEW good|control-plane|true|0||", "NEW slow|worker|false|0||")
    programs.add("kubectl", f'[ "$5" != rollout ] || echo Waiting\n{running}{CLUSTER}')
    done = make_kind(programs)
    assert done.returncode == 1
    assert "pod slow is not ready after" in done.stderr
    assert "the log of slow" in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("error", "is_replaced"),
    [("spec: Invalid value: field is immutable", True), ("invalid parameters for driver", False)],
)
def test_only_an_example_that_cannot_be_updated_is_deleted(programs, error, is_replaced):
    refuse = f"""
    if [[ $* == *"apply -f example.yaml" ]] && ! grep -q "delete -f" "$STATE/calls"; then
      echo "{error}" >&2; exit 1
    fi"""
    programs.add("kubectl", refuse + RUNNING + CLUSTER)
    done = make_kind(programs)
    assert done.returncode == (0 if is_replaced else 2)
    assert bool(programs.calls("delete -f example.yaml")) == is_replaced
    assert is_replaced or error in done.stderr


@pytest.mark.slow
def test_a_driver_without_parameters_loses_its_policy(programs):
    refuse = '[ "$5" != exec ] || { echo "profile acme declares no parameters" >&2; exit 2; }'
    programs.add("kubectl", refuse + RUNNING + CLUSTER)
    assert make_kind(programs).returncode == 0
    assert programs.calls("delete validatingadmissionpolicy", "acme.org-parameters")


@pytest.mark.slow
def test_an_example_that_does_not_start_ends_it_with_the_log_of_the_driver(programs):
    programs.add("kubectl", '[ "$6" != pod/user ] || exit 1' + RUNNING + CLUSTER)
    done = make_kind(programs)
    assert done.returncode == 1
    assert "the log of on-worker" in done.stderr
    assert "dra explain pod/user" in done.stderr


@pytest.mark.go
def test_the_mount_of_the_code_is_added_to_the_volumes_of_the_project():
    volumes = [{"name": "dev", "hostPath": {"path": "/dev"}}]
    mounts = [{"name": "dev", "mountPath": "/host/dev"}]
    own = {"extraVolumes": volumes, "extraVolumeMounts": mounts, "maxSurge": 0}
    chart = str(MANIFESTS / "kind" / "mounted-code")
    text = helm.run(None, "template", chart, values={"driver": own, "code": "/code"})
    driver = yaml.safe_load(text)["driver"]
    assert [volume["hostPath"]["path"] for volume in driver["extraVolumes"]] == ["/dev", "/code"]
    assert [m["mountPath"] for m in driver["extraVolumeMounts"]] == ["/host/dev", "/opt/driver"]
    assert driver["maxSurge"] == 0


@pytest.mark.go
@pytest.mark.parametrize("part", ["publisher", "attacher"])
def test_the_publisher_and_the_attacher_get_the_code(tmp_path, part):
    token = {
        "extraVolumes": [{"name": "token", "secret": {"secretName": "token"}}],
        "extraVolumeMounts": [{"name": "token", "mountPath": "/token"}],
    }
    values = {
        "driver": {"profile": "acme", "name": "acme.org"},
        "publisher": {"enabled": True, **token},
        "attacher": {"name": "acme_driver:Attacher", **token},
    }
    (tmp_path / "own.yaml").write_text(yaml.safe_dump(values))
    own = f"--values={tmp_path / 'own.yaml'}"
    chart = str(MANIFESTS / "kind" / "mounted-code")
    added = yaml.safe_load(helm.run(None, "template", chart, own, "--set=code=/code"))
    only = f"--show-only=templates/{part}.yaml"
    found = yaml.safe_load_all(helm.run(None, "template", helm.CHART, own, only, values=added))
    (deployment,) = (item for item in found if item["kind"] == "Deployment")
    (container,) = deployment["spec"]["template"]["spec"]["containers"]
    assert [m["mountPath"] for m in container["volumeMounts"]] == ["/token", "/opt/driver"]


def installed_by_make_kind(driver, folder):
    chart = str(MANIFESTS / "kind" / "mounted-code")
    driver = {"profile": "acme", "name": "acme.org", **driver}
    (folder / "own.yaml").write_text(yaml.safe_dump({"driver": driver}))
    own = f"--values={folder / 'own.yaml'}"
    added = yaml.safe_load(helm.run(None, "template", chart, own, "--set=code=/code"))
    only = "--show-only=templates/driver.yaml"
    return yaml.safe_load(helm.run(None, "template", helm.CHART, own, only, values=added))["spec"]


@pytest.mark.go
def test_each_container_with_the_image_of_the_driver_gets_the_code(tmp_path):
    plugin = {"name": "plugin", "mountPath": "/plugin"}
    driver = {
        "initContainers": [{"name": "setup", "command": ["a"], "volumeMounts": [plugin]}],
        "extraContainers": [{"name": "own", "command": ["a"]}, {"name": "other", "image": "b"}],
    }
    spec = installed_by_make_kind(driver, tmp_path)
    pod = spec["template"]["spec"]
    mounts = {
        container["name"]: [mount["mountPath"] for mount in container.get("volumeMounts", [])]
        for container in pod["initContainers"] + pod["containers"][1:]
    }
    assert mounts == {"setup": ["/plugin", "/opt/driver"], "own": ["/opt/driver"], "other": []}
    assert spec["updateStrategy"]["rollingUpdate"]["maxSurge"] == "100%"


@pytest.mark.go
@pytest.mark.parametrize(
    "driver",
    [
        {"hostNetwork": True},
        {"extraContainers": [{"name": "a", "image": "a", "ports": [{"hostPort": 9400}]}]},
    ],
)
def test_a_driver_with_a_port_of_the_node_is_replaced_without_surge(driver, tmp_path):
    strategy = installed_by_make_kind(driver, tmp_path)["updateStrategy"]
    assert strategy["rollingUpdate"] == {"maxSurge": 0, "maxUnavailable": "100%"}
