"""A sandbox changes no real cluster, whether a flag or the user's shell names one."""

import sys
import tempfile

import pytest

from dra_sandbox.sandbox import Sandbox, SandboxFailed
from dra_testing.programs.command_line import dra
from testcluster import kubeconfig
from testcluster.polling import wait_for

ONLY_NODES = ("controllers", "scheduler")
VARIABLES = ("DRA_DRIVER_KUBECONFIG", "DRA_OPERATOR_KUBECONFIG")
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
SLICES = "/apis/resource.k8s.io/v1/resourceslices"


@pytest.fixture(autouse=True)
def own_sandboxes(short_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))
    monkeypatch.setenv("TMPDIR", str(short_path))


@pytest.fixture
def other(embedded_api, short_path):
    """The kubeconfig of ``embedded_api``, which stands for the user's cluster."""
    return kubeconfig.write(short_path / "other", embedded_api.url)


def add_node(api, name, os_image="Debian GNU/Linux 13"):
    status = {"nodeInfo": {"osImage": os_image}}
    api.ok("POST", "/api/v1/nodes", {"metadata": {"name": name}, "status": status})


REFUSED = {
    "controllers": ("worker", ["scheduler"]),
    "the name of a real node": ("node-2", ONLY_NODES),
    "scheduler": ("worker", ["controllers"]),
    "that name for drivers alone": ("node-2", [*ONLY_NODES, "kubelet"]),
}


@pytest.mark.slow(keep=2)
@pytest.mark.parametrize(("node", "without"), REFUSED.values(), ids=REFUSED)
def test_beside_a_real_node_it_refuses_before_its_first_write(embedded_api, other, node, without):
    add_node(embedded_api, "a-simulated-one", "dragoman sandbox")
    add_node(embedded_api, node)
    nodes = embedded_api.ok("GET", "/api/v1/nodes")["items"]
    with (
        pytest.raises(SandboxFailed, match=f"nothing was changed.* real node {node}"),
        Sandbox.start(kubeconfig=other, without=without),
    ):
        pass
    assert embedded_api.ok("GET", "/api/v1/nodes")["items"] == nodes
    assert embedded_api.ok("GET", CRDS)["items"] == []


def test_simulated_nodes_alone_can_join_a_real_cluster(embedded_api, other):
    add_node(embedded_api, "worker")
    with Sandbox.start(nodes=["n"], kubeconfig=other, without=ONLY_NODES) as sandbox:
        wait_for("the simulated node", lambda: len(sandbox.objects("Node")) == 2)


@pytest.mark.slow
def test_the_nodes_of_an_earlier_sandbox_are_no_obstacle(other):
    for _ in range(2):
        with Sandbox.start(nodes=["n"], kubeconfig=other) as sandbox:
            wait_for("the simulated node", lambda: sandbox.objects("Node"))


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("variable", ["DRA_DRIVER_KUBECONFIG", "DRA_DRIVER_CONFIG"])
def test_a_driver_joins_the_shells_cluster_only_if_the_caller_says_so(
    embedded_api, other, short_path, monkeypatch, variable
):
    add_node(embedded_api, "n")
    settings = short_path / "settings.yaml"
    settings.write_text(f"kubeconfig: {other}")
    monkeypatch.setenv(variable, str(settings if variable == "DRA_DRIVER_CONFIG" else other))

    def drivers_in_other():
        return {item["spec"]["driver"] for item in embedded_api.ok("GET", SLICES)["items"]}

    with Sandbox.start(nodes=["n"]) as sandbox:
        sandbox.run_driver("n", "gpu")
        wait_for("slices", lambda: sandbox.objects("ResourceSlice") or drivers_in_other(), 60)
        assert drivers_in_other() == set()

        sandbox.run_driver("n", "net", config=settings)
        assert wait_for("slices in the other cluster", drivers_in_other, 60) == {"net.example.com"}


def test_no_program_inherits_the_variables_but_the_caller_can_set_them(monkeypatch):
    for name in VARIABLES:
        monkeypatch.setenv(name, "production")
    command = ["sh", "-c", 'echo "$DRA_DRIVER_KUBECONFIG,$DRA_OPERATOR_KUBECONFIG"']
    with Sandbox.start(nodes=["n"]) as sandbox:
        sandbox.run_program("program", command).wait()
        sandbox.run_driver("n", command, environment={VARIABLES[0]: "chosen"}).wait()
        assert sandbox.log("program") == ",\n"
        assert sandbox.log("sh-driver-n") == "chosen,\n"


@pytest.mark.slow
def test_the_hardware_command_of_conformance_does_not_inherit_them(monkeypatch):
    monkeypatch.setenv(VARIABLES[0], "production")
    hook = '--hardware=echo "[$DRA_DRIVER_KUBECONFIG]" >&2; false'
    done = dra("conformance", "--only=prepare", hook, "--", sys.executable, "-m", "dra_driver")
    assert "status 1: []" in done.out + done.err


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("flag", ["--mistyped", "--node=n"])
def test_up_points_the_variables_that_the_shell_has_at_the_sandbox(monkeypatch, flag):
    monkeypatch.setenv("DRA_OPERATOR_KUBECONFIG", "production")
    try:
        printed = dra("sandbox", "up", flag, process=True).out
    finally:
        dra("sandbox", "down")
    lines = [line for line in printed.splitlines() if line.startswith("export ")]
    exported = dict(line.removeprefix("export ").split("=", 1) for line in lines)
    assert exported["DRA_OPERATOR_KUBECONFIG"] == exported["KUBECONFIG"]
    assert "DRA_DRIVER_KUBECONFIG" not in exported
