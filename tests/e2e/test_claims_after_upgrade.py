"""A claim that 0.7.0 has prepared starts its containers on a real node after the upgrade."""

import contextlib
import os

import pytest

from dra_testing.driver.slice_watcher import driver_kubeconfig
from dra_testing.e2e.namespace import Namespace
from dra_testing.objects.builders import claim, device_class, request
from dra_testing.objects.pods import sleeping_pod
from dra_testing.programs import earlier_release
from dra_testing.programs.program import Program
from testcluster.fixtures import running
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY

pytestmark = [pytest.mark.node, pytest.mark.timeout(900)]

LABEL = "security.selinux"
KUBELETS = b"system_u:object_r:container_var_lib_t:s0"


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    folder = tmp_path_factory.mktemp("released")
    earlier_release.unpack_or_skip("0.7.0", folder)
    return folder


@pytest.fixture(scope="module")
def cluster(pytestconfig):
    with running(pytestconfig, node=True) as made:
        yield made


@pytest.fixture
def run_driver(cluster, tmp_path):
    @contextlib.contextmanager
    def run(root, module, *flags):
        node = cluster.require_node()
        arguments = [
            f"--node-name={node.name}",
            f"--kubeconfig={driver_kubeconfig(cluster, node.name)}",
            f"--kubelet-root={node.kubelet_root}",
            f"--cdi-dir={node.cdi_dir}",
            *flags,
        ]
        environment = {"PYTHONPATH": str(root / "examples/cpus")}
        program = earlier_release.program(root, module)
        with Program(arguments, tmp_path / f"{root.name}.log", environment, program) as made:
            made.wait_for("registered with the kubelet", timeout=60.0)
            made.wait_for("slices synchronized", timeout=60.0)
            yield

    return run


def start_pod(pods, name, driver):
    user = sleeping_pod(name, {"c": {"resourceClaimName": "c"}}, {"a": ["c"]})
    pods.apply(device_class(driver, driver), claim("c", request("r", driver)), user)
    pods.running(name, timeout=90.0)


def restart_container(pods, name):
    def runs_again():
        (status,) = pods.get("pod", name)["status"]["containerStatuses"]
        return status["restartCount"] == 1 and status["ready"]

    (status,) = pods.get("pod", name)["status"]["containerStatuses"]
    pods.cluster.require_node().crictl("stop", status["containerID"].rpartition("/")[2])
    wait_for("the container runs again", runs_again, 90.0)


def test_a_claim_of_cpus_keeps_its_cpu(cluster, released, run_driver):
    command = (
        "cpus_driver",
        f"--option=nri-socket={cluster.layout.nri_socket}",
        f"--option=cpu-manager-state={cluster.require_node().kubelet_root / 'cpu_manager_state'}",
    )
    pods = Namespace(cluster, "cpus")
    with run_driver(released, *command):
        start_pod(pods, "first", "cpus.example.com")
    with run_driver(REPOSITORY, *command):
        restart_container(pods, "first")
        cpus = pods.sh("first", "a", "grep Cpus_allowed_list /proc/1/status").split()[1]
        assert pods.allocated("c") == [f"cpu-{cpus}"]
        pods.close()


def test_a_claim_of_a_gpu_keeps_its_files_and_its_metadata_is_labelled(
    cluster, released, run_driver
):
    command = ("dra_driver", "--profile=gpu", "--option=metadata=yes")
    read = "cat /run/sim-gpu/* /var/run/kubernetes.io/dra-device-attributes/*/*/*/*"
    pods = Namespace(cluster, "gpus")
    with run_driver(released, *command):
        start_pod(pods, "first", "gpu.example.com")
        before = pods.sh("first", "a", read)

    # Root can store labels even if the kernel has no SELinux.
    folder = cluster.require_node().kubelet_root / "plugins/gpu.example.com"
    (metadata,) = folder.rglob("metadata.json")
    private = [folder, folder / "claims", *(folder / "claims").glob("*.json")]
    for path in (metadata, *private):
        os.setxattr(path, LABEL, KUBELETS)

    with run_driver(REPOSITORY, *command):
        wait_for("the label", lambda: b":container_ro_file_t:" in os.getxattr(metadata, LABEL))
        restart_container(pods, "first")
        assert pods.sh("first", "a", read) == before
        assert {os.getxattr(path, LABEL).rstrip(b"\0") for path in private} == {KUBELETS}
        pods.close()
