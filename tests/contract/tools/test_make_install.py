"""``make install``, with scripts in place of docker, kubectl and helm."""

import re
import shutil
import subprocess

import pytest

import dra_core
from dra_testing.api import http_stub
from testcluster import kubeconfig
from testcluster.repository import REPOSITORY

REGISTRY = "REGISTRY=registry.example.com:5000/team"
IMAGE = "registry.example.com:5000/team/dragoman"
STATUS = "cluster-autoscaler-status"
NOT_FOUND = "echo 'Error from server (NotFound)' >&2; false"
FORBIDDEN = "echo 'Error from server (Forbidden)' >&2; false"


@pytest.fixture
def install(tmp_path):
    """Returns the status, the messages, and the calls other than kubectl's with TAG for the tag."""

    def run(*settings, nodes=("amd64", "amd64"), failing="nothing", flags="--tag", answers=None):
        """``answers`` maps a part of a command to the shell code that runs in its place."""
        answers = {STATUS: NOT_FOUND} | (answers or {})
        cases = "".join(f'*"{part}"*) {code}; exit;; ' for part, code in answers.items())
        calls = tmp_path / "calls"
        calls.write_text("")
        listed = "".join(f"echo linux/{node}; " for node in nodes)
        for name in ("docker", "podman", "helm", "kubectl"):
            code = f'echo "{name} $*" >>{calls}'
            if name == "kubectl":
                code = f'if [ "$1" = config ]; then echo current; else {listed}true; fi'
            fail = f'case "{name} $*" in *"{failing}"*) exit 1;; {cases}esac'
            usage = f'if [ "$2" = --help ]; then echo "  {flags}  "; exit; fi'
            (tmp_path / name).write_text(f"#!/bin/sh\n{usage}\n{fail}\n{code}\n")
            (tmp_path / name).chmod(0o755)
        done = subprocess.run(
            ["make", "install", *settings],
            cwd=REPOSITORY,
            env={"PATH": f"{tmp_path}:/usr/bin:/bin"},
            capture_output=True,
            text=True,
            check=False,
        )
        run.output = done.stdout
        text = calls.read_text()
        for tag in re.findall(rf"{re.escape(dra_core.__version__)}-\d{{14}}", text)[:1]:
            text = text.replace(tag, "TAG")
        return done.returncode, done.stderr, text.splitlines()

    return run


def test_it_builds_for_the_nodes_pushes_and_keeps_the_values_of_the_release(install):
    status, messages, calls = install(REGISTRY, "HELM_ARGS=-f my.yaml", nodes=["arm64", "arm64"])
    assert (status, messages) == (0, "")
    tried, build, push, helm = calls
    assert tried == f"{helm} --dry-run=server"
    assert build.startswith("docker build --platform linux/arm64 ")
    assert build.endswith(f"--tag {IMAGE}:TAG .")
    assert push == f"docker push {IMAGE}:TAG"
    assert " --kube-context current " in helm
    assert " --reset-then-reuse-values " in helm
    assert helm.endswith(f"image.repository={IMAGE},image.tag=TAG,image.digest= -f my.yaml")


@pytest.mark.parametrize(("flags", "loads"), [("--load --tag", True), ("--tag", False)])
def test_a_builder_of_buildx_hands_the_image_to_the_engine_that_pushes_it(install, flags, loads):
    _, _, calls = install(REGISTRY, flags=flags)
    assert ("--load" in calls[1].split()) == loads


@pytest.mark.parametrize(
    ("tool", "pushed"),
    [("docker", f"--tag {IMAGE}:TAG --push ."), ("podman", f"docker://{IMAGE}:TAG")],
)
def test_nodes_of_two_architectures_get_one_image_for_both(install, tool, pushed):
    _, _, calls = install(REGISTRY, f"CONTAINER_TOOL={tool}", nodes=["arm64", "amd64", "arm64"])
    assert " --platform linux/amd64,linux/arm64 " in calls[1]
    assert calls[-2].endswith(pushed)


@pytest.mark.parametrize(
    ("settings", "machine", "message"),
    [
        ([], {}, "REGISTRY is missing"),
        (["REGISTRY=https://registry.example.com"], {}, "is not HOST[:PORT][/PATH]"),
        (["REGISTRY=me:secret@registry.example.com"], {}, "REGISTRY=***@registry.example.com has"),
        ([REGISTRY, "HELM=no-helm"], {}, "no-helm not found in PATH"),
        ([REGISTRY], {"failing": "current-context"}, "no current context"),
        ([REGISTRY], {"failing": "get nodes"}, "cannot list the nodes of context current"),
        ([REGISTRY], {"failing": "--dry-run"}, "flags for Helm go into HELM_ARGS"),
        ([REGISTRY], {"nodes": []}, "has no Linux node"),
    ],
)
def test_a_mistake_is_found_before_the_build(install, settings, machine, message):
    status, messages, calls = install(*settings, **machine)
    assert (status, calls) == (2, [])
    assert message in messages


def test_all_lines_of_the_flags_are_used(install):
    _, _, calls = install(REGISTRY, "HELM_ARGS=-f a\n\n  -f *\n", "BUILD_ARGS=--pull\n--quiet")
    assert " --pull --quiet " in calls[1]
    assert calls[-1].endswith(" -f a -f *")


def test_the_context_is_printed_before_the_build(install):
    install(REGISTRY, failing="docker build")
    assert "== context current\n" in install.output


def test_it_warns_that_a_variable_sends_helm_to_another_server(install):
    _, messages, _ = install(REGISTRY, "HELM_KUBEAPISERVER=https://127.0.0.1:1")
    assert "Helm uses the server in HELM_KUBEAPISERVER, not that of context current" in messages


def test_a_driver_that_does_not_start_is_a_failure(install):
    status, _, calls = install(REGISTRY, failing="rollout status daemonset")
    assert (status, calls[-1].split()[:2]) == (2, ["helm", "upgrade"])


def test_an_image_that_was_not_pushed_is_not_installed(install):
    status, _, calls = install(REGISTRY, failing="docker push")
    assert status == 2
    assert [call.split()[:2] for call in calls[1:]] == [["docker", "build"]]


def dry_run(status, kind="DaemonSet"):
    return f"echo 'STATUS: pending-{status}\nMANIFEST:\nkind: {kind}'"


@pytest.mark.parametrize(
    ("answers", "warns"),
    [
        ({}, True),
        ({STATUS: NOT_FOUND}, False),
        ({STATUS: FORBIDDEN}, False),
        ({"--dry-run": dry_run("install", "Deployment")}, False),
        ({"--dry-run": "echo an unknown format"}, True),
        ({"--dry-run": dry_run("upgrade"), "get daemonset": "echo daemonset.apps/driver"}, False),
        ({"--dry-run": dry_run("upgrade"), "get daemonset": "true"}, True),
        ({"--dry-run": dry_run("upgrade"), "get daemonset": FORBIDDEN}, True),
    ],
)
def test_a_new_driver_beside_cluster_autoscaler_is_warned_of_before_the_build(
    install, answers, warns
):
    usual = {STATUS: "true", "--dry-run": dry_run("install"), "docker build": "echo built >&2"}
    status, messages, calls = install(REGISTRY, answers=usual | answers)
    assert (status, calls[-1].split()[:2]) == (0, ["helm", "upgrade"])
    warning, after_build = messages.split("built\n")
    assert (bool(warning), after_build) == (warns, "")
    assert ("seems to run (ConfigMap kube-system/cluster-autoscaler-status)" in warning) is warns
    assert ("safe to stop now" in warning) is warns


@pytest.fixture
def url_with_path(embedded_api):
    """The address of a gateway that serves the cluster below a path, as Rancher does."""
    prefix = "/k8s/clusters/c-1"

    class Gateway(http_stub.QuietHandler):
        def do_GET(self):  # noqa: N802 - http.server's name
            if not self.path.startswith(prefix):
                self.send_error(404)
                return
            self.send(307, b"", Location=embedded_api.url + self.path.removeprefix(prefix))

    with http_stub.serve(Gateway) as server:
        yield server.url + prefix


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("kubectl"), reason="needs kubectl")
def test_the_autoscaler_is_found_if_the_address_of_the_cluster_has_a_path(
    install, embedded_api, url_with_path, tmp_path
):
    config = kubeconfig.write(tmp_path / "config", url_with_path)
    # The last timeout applies, and a busy machine needs a long one.
    flags = f"--kubeconfig {config} --cache-dir {tmp_path}/cache --request-timeout 60s"
    answers = {STATUS: f'{shutil.which("kubectl")} "$@" {flags}', "--dry-run": dry_run("install")}

    def warns():
        status, messages, _ = install(REGISTRY, "CONTEXT=default", answers=answers)
        assert status == 0
        return "seems to run" in messages

    assert not warns()
    config_map = {"metadata": {"name": STATUS}}
    embedded_api.ok("POST", "/api/v1/namespaces/kube-system/configmaps", config_map)
    assert warns()
