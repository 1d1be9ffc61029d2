"""The chart on a node with cgroup v2, systemd and AppArmor, in QEMU: `make test-kernel`.

The tests are one scenario, and their pods run from its beginning to its end.
"""

import shutil
from pathlib import Path

import pytest
import yaml

from dra_docs import sessions
from dra_testing.e2e.namespace import Namespace
from dra_testing.guest import kubernetes_node
from dra_testing.guest.image import Image
from dra_testing.guest.qemu import Guest
from dra_testing.objects import builders, pods
from testcluster import driver_image, fixtures, helm, network
from testcluster.installation import NAMESPACE
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY

MANUAL = REPOSITORY / "docs/use/host-devices.md"
CPUS_EXAMPLE = REPOSITORY / "examples/cpus"
ADAPTERS = ("meter", "relay")
SETS = {"line": {"usb": [{"vendor": "0403", "product": "6001"}], "alias": "/dev/line"}}
GPU_DRIVER = {
    "profile": "gpu",
    "options": {"pod-overhead": "memory=64Mi", "container-overhead": "memory=16Mi"},
}
#: One pod for each adapter, one with a simulated GPU, and one with two exclusive CPUs.
PODS = (*ADAPTERS, "gpu", "pinned")
#: Three drivers and the operator.
OWN_PODS = 4
PATIENCE = 1200.0
MI = 2**20
DENIED = "Operation not permitted"
#: The answer for a simulated GPU that the cgroup allows: it has no kernel driver.
NO_DRIVER = "No such device or address"


def until(what, condition):
    return wait_for(what, condition, PATIENCE, interval=1.0)


class Node:
    def __init__(self, cluster):
        self.cluster = cluster
        folder = cluster.run / "guest"
        folder.mkdir()
        (kubelet_port,) = network.free_ports(1)
        image = Image(folder)
        kubernetes_node.install(image, cluster, kubelet_port, [driver_image.ensure_driver_image()])
        shutil.copytree(CPUS_EXAMPLE / "cpus_driver", image.root / "opt/driver/cpus_driver")
        api_port = cluster.record.ports["kube-apiserver"]
        self.guest = Guest(folder, image, api_port, [kubelet_port])
        self.namespace = Namespace(cluster, "story")

    def shell(self, script):
        return self.guest.call("shell", script)

    def boot(self, adapters):
        """The adapters get their numbers in this order."""
        self.guest.boot()
        for number, name in enumerate(adapters):
            self.guest.plug(name)
            until(f"the kernel has {name}", lambda n=number: self.shell(f"ls /dev/ttyUSB{n}"))

    def sh(self, pod, script):
        return self.namespace.sh(pod, "main", script).strip()

    def open_device(self, pod, major, minor):
        """Returns the error of opening this device through a new device file, or "opened"."""
        create = f"rm -f /dev/probe; mknod /dev/probe c {major} {minor}"
        answer = self.sh(pod, f"{create} && (: <>/dev/probe) && echo opened")
        return answer.splitlines()[0].rpartition(": ")[2]

    def device_number(self, pod, path):
        numbers = self.sh(pod, f"stat -c '%t %T' {path}").split()
        return tuple(int(number, 16) for number in numbers)

    def ask_adapter(self, pod):
        """An adapter answers each line with its name."""
        open_line = "exec 3<>/dev/line; stty raw -echo <&3"
        return self.sh(pod, f"{open_line}; echo >&3; read -r -t 30 name <&3; echo $name")

    def cpus(self, pod):
        return self.sh(pod, "grep Cpus_allowed_list /proc/1/status").split()[-1]

    def container_limits(self, pod):
        return _limits(self.sh(pod, "cd /sys/fs/cgroup; cat cpu.max memory.max"))

    def pod_limits(self, pod):
        uid = self.namespace.get("pod", pod)["metadata"]["uid"].replace("-", "_")
        folder = f"/sys/fs/cgroup/kubepods.slice/*/*-pod{uid}.slice"
        return _limits(self.shell(f"cd {folder}; cat cpu.max memory.max"))

    def resize(self, pod, cpu):
        limits = {"limits": {"cpu": cpu}}
        change = {"spec": {"containers": [{"name": "main", "resources": limits}]}}
        path = f"/api/v1/namespaces/{self.namespace.name}/pods/{pod}/resize"
        self.cluster.api("PATCH", path, change, patch="strategic")

    def containers(self, namespace):
        """The status of each pod's container."""
        found = self.cluster.api("GET", f"/api/v1/namespaces/{namespace}/pods")["items"]
        return {p["metadata"]["name"]: p["status"]["containerStatuses"][0] for p in found}

    def wait_until_ready(self, namespace, count, restarts=0):
        def are_ready():
            containers = self.containers(namespace)
            assert len(containers) == count, containers
            for name, status in containers.items():
                assert status["ready"], (name, status)
                assert status["restartCount"] >= restarts, (name, status)
            return True

        until(f"the pods in {namespace} are ready", are_ready)


def _limits(files):
    """Millicores and MiB, from the contents of cpu.max and memory.max."""
    quota, period, memory = map(int, files.split())
    return 1000 * quota / period, memory / MI


def cpus_example_values():
    """The example's own values, with its code mounted into dragoman's image."""
    values = yaml.safe_load((CPUS_EXAMPLE / "values.yaml").read_text())
    del values["image"]
    driver = values["driver"]
    driver["command"] = ["dumb-init", "--single-child", "python3", "-m", "cpus_driver"]
    driver["extraEnv"] = [{"name": "PYTHONPATH", "value": "/opt/driver"}]
    driver["extraVolumes"].append({"name": "code", "hostPath": {"path": "/opt/driver"}})
    driver["extraVolumeMounts"].append({"name": "code", "mountPath": "/opt/driver"})
    return values


def user_of(claim):
    """A pod with the name of the claim, which has limits of 100m and 32Mi of its own."""
    name = claim["metadata"]["name"]
    pod = pods.sleeping_pod(name, {"devices": {"resourceClaimName": name}}, {"main": ["devices"]})
    resources = pod["spec"]["containers"][0]["resources"]
    resources["requests"] = {"cpu": "10m"}
    resources["limits"] = {"cpu": "100m", "memory": "32Mi"}
    return pod


def claims():
    lines = [builders.claim(name, builders.request("line", "host-line")) for name in ADAPTERS]
    for claim, serial in zip(lines, ("METER001", "RELAY002"), strict=True):
        expression = f'device.attributes["host.dragoman.internal"].serial == "{serial}"'
        request = claim["spec"]["devices"]["requests"][0]
        request["exactly"]["selectors"] = [{"cel": {"expression": expression}}]
    pinned = builders.claim("pinned", builders.request("cpus", "cpus.example.com", count=2))
    pinned["spec"]["devices"]["constraints"] = [
        {"matchAttribute": "resource.kubernetes.io/numaNode"}
    ]
    return [*lines, builders.claim("gpu", builders.request("gpu")), pinned]


@pytest.fixture(scope="module")
def running(pytestconfig):
    with fixtures.running(pytestconfig, flags=kubernetes_node.CONTROL_PLANE_FLAGS) as cluster:
        made = Node(cluster)
        try:
            made.boot(ADAPTERS)
            helm.install(cluster, sets=SETS, operator={"replicas": 1})
            helm.install(cluster, release="gpu", driver=GPU_DRIVER, operator={"enabled": False})
            helm.install(cluster, release="cpus", **cpus_example_values())
            made.wait_until_ready(NAMESPACE, count=OWN_PODS)
            made.namespace.apply(*claims(), *map(user_of, claims()))
            made.namespace.running(*PODS, timeout=PATIENCE)
            yield made
        finally:
            made.guest.switch_off()


@pytest.fixture
def node(running):
    yield running
    print(running.cluster.kubectl("events", "--all-namespaces"))  # noqa: T201 - shown on failure


def assert_pods_open_only_their_devices(node):
    numbers = {name: node.device_number(name, "/dev/line") for name in ADAPTERS}
    numbers["gpu"] = node.device_number("gpu", "/dev/sim-gpu*")
    allowed = {"meter": "opened", "relay": "opened", "gpu": NO_DRIVER}
    for pod in numbers:
        answers = {owner: node.open_device(pod, *number) for owner, number in numbers.items()}
        assert answers == dict.fromkeys(numbers, DENIED) | {pod: allowed[pod]}
    major, minor = numbers["gpu"]
    assert node.open_device("gpu", major, minor + 1) == DENIED
    for name in ADAPTERS:
        assert node.ask_adapter(name) == name


def assert_claims_add_to_the_limits(node, own_cpu):
    """Two CPUs add 2000m. The GPU adds 64Mi for the pod and 16Mi for its container."""
    for limits in (node.pod_limits, node.container_limits):
        assert limits("meter") == (own_cpu, 32)
        assert limits("pinned") == (own_cpu + 2000, 32)
        assert limits("gpu") == (own_cpu, 112)


def assert_two_cpus_are_exclusive(node):
    """CPU 0 is reserved, so only the second NUMA node has two CPUs to offer."""
    assert node.namespace.allocated("pinned") == ["cpu-2", "cpu-3"]
    cpus = {name: node.cpus(name) for name in PODS}
    assert cpus == dict.fromkeys(PODS, "0-1") | {"pinned": "2-3"}


def test_the_node_has_cgroup_v2_systemd_apparmor_and_two_numa_nodes(node):
    assert node.shell("stat --file-system --format=%T /sys/fs/cgroup") == "cgroup2fs"
    container = node.containers("story")["gpu"]["containerID"].removeprefix("containerd://")
    assert node.shell(f"systemctl is-active cri-containerd-{container}.scope") == "active"
    assert node.sh("gpu", "cat /proc/1/attr/current") == "cri-containerd.apparmor.d (enforce)"
    assert node.shell("cat /sys/devices/system/node/node*/cpulist").split() == ["0-1", "2-3"]


def test_a_pod_opens_its_claimed_device_and_no_other(node):
    assert_pods_open_only_their_devices(node)


def test_node_allocatable_mappings_reach_cpu_max_and_memory_max(node):
    assert_claims_add_to_the_limits(node, own_cpu=100)


def test_the_cpus_example_pins_a_claim_for_two_cpus(node):
    assert_two_cpus_are_exclusive(node)


def test_devices_limits_and_cpus_survive_a_resize_and_a_reload_of_systemd(node):
    for name in PODS:
        node.resize(name, cpu="300m")
    for name in PODS:
        until(f"{name} is resized", lambda n=name: node.container_limits(n)[0] % 1000 == 300)
    node.shell("systemctl daemon-reload")
    assert_pods_open_only_their_devices(node)
    assert_claims_add_to_the_limits(node, own_cpu=300)
    assert_two_cpus_are_exclusive(node)


def test_the_pod_of_the_manual_mounts_a_fuse_file_system_and_needs_both_settings(node, short_path):
    steps = [step for step in sessions.steps(MANUAL) if step.section == "Mount a FUSE file system"]
    kubectl = Path(node.cluster.record.program("kubectl"))
    with sessions.shell(short_path, {"kubectl": kubectl}) as shell:
        shell.run(f"export KUBECONFIG={node.cluster.kubeconfig}")
        printed = [shell.follow(step) for step in steps]
    assert "example /tmp fuse rw," in "".join(printed)

    for setting in ("capabilities", "appArmorProfile"):
        pod = yaml.safe_load((short_path / "fuse.yaml").read_text())
        del pod["spec"]["containers"][0]["securityContext"][setting]
        node.namespace.apply(pod)
        status = until(
            "it ends", lambda: node.containers("story")["fuse-mount"]["state"]["terminated"]
        )
        log = node.cluster.kubectl("-n", "story", "logs", "fuse-mount")
        assert status["exitCode"] != 0
        assert "permission denied" in log.lower()
        node.namespace.delete("pod", "fuse-mount")


def test_no_container_has_been_restarted(node):
    containers = node.containers(NAMESPACE) | node.containers("story")
    assert [name for name, status in containers.items() if status["restartCount"]] == []


def test_after_a_power_cut_pods_have_the_same_hardware_although_adapters_swap_numbers(node):
    before = {name: node.device_number(name, "/dev/line") for name in ADAPTERS}
    node.guest.switch_off()
    node.boot(reversed(ADAPTERS))
    node.wait_until_ready(NAMESPACE, count=OWN_PODS, restarts=1)
    node.wait_until_ready("story", count=len(PODS), restarts=1)
    assert node.device_number("meter", "/dev/line") == before["relay"]
    assert node.device_number("relay", "/dev/line") == before["meter"]
    assert_pods_open_only_their_devices(node)
    assert_claims_add_to_the_limits(node, own_cpu=300)
    assert_two_cpus_are_exclusive(node)


def test_other_containers_get_the_cpus_back_and_deleted_pods_leave_no_cdi_file(node):
    node.namespace.delete("pod", "pinned")
    until("it has all CPUs", lambda: node.cpus("meter") == "0-3")
    assert "-claim_" in node.shell("ls /run/cdi")
    node.namespace.close()
    until("all claims are unprepared", lambda: "-claim_" not in node.shell("ls /run/cdi"))
