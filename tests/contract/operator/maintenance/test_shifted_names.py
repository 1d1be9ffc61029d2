"""A cordon by name keeps its hardware when names shift, and over an upgrade and a rollback."""

import subprocess

import pytest

from dra_core.control.maintenance import DEVICES_MAX, KIND, PATH
from dra_testing.objects import builders
from dra_testing.operator import operator_process
from dra_testing.operator.operator_process import DRIVER, GROUP, NODE, EvictionHarness
from dra_testing.programs import earlier_release
from dra_testing.programs.command_line import dra
from testcluster import fixtures
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

pytestmark = [pytest.mark.control_plane, pytest.mark.any_cluster, pytest.mark.slow]

#: The last release that stored only the name.
RELEASE_0_15_0 = "c6d8c0bc"
#: The last one that did so for a partition, and whose supplements had no owner.
RELEASE_0_16_0 = "1838eb98"
FLAGS = "--mode=observe", "--no-leader-election"
#: Seconds. The garbage collector of Kubernetes looks for new resources twice a minute.
LONG = 120.0


@pytest.fixture(scope="module")
def cluster(pytestconfig):
    with fixtures.running(pytestconfig, without=("kube-scheduler",)) as made:
        operator_process.install(made)
        made.apply(MANIFESTS / "components/operator/devicemaintenance.yaml")
        yield made


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    root = tmp_path_factory.mktemp("0.15.0")
    earlier_release.unpack_or_skip(RELEASE_0_15_0, root)
    return root


@pytest.fixture(scope="module")
def released_0_16(tmp_path_factory):
    root = tmp_path_factory.mktemp("0.16.0")
    earlier_release.unpack_or_skip(RELEASE_0_16_0, root)
    return root


class Node(EvictionHarness):
    def boot(self, *uuids):
        """Each card's name is its position."""
        self.publish([builders.device(f"gpu-{n}", {"uuid": uuid}) for n, uuid in enumerate(uuids)])

    def boot_with_mig(self, *cards):
        """Each card has two instances, which are named after its position."""
        devices = []
        for n, card in enumerate(cards):
            for part in range(2):
                uuids = {"uuid": f"MIG-{card}{part}", "parentUUID": f"GPU-{card}"}
                devices.append(builders.device(f"mig-{n}-{part}", uuids))
        self.publish(devices)

    def publish(self, devices):
        pool = {"name": self.name, "generation": 1, "resourceSliceCount": 1}
        spec = {"driver": DRIVER, "nodeName": NODE, "pool": pool, "devices": devices}
        body = builders.resource("ResourceSlice", self.name, spec)
        path = f"{GROUP}/resourceslices/{self.name}?fieldManager=tests"
        self.cluster.api("PATCH", path, body, patch="apply")

    def dra(self, words):
        return dra(*words.split(), f"--kubeconfig={self.cluster.kubeconfig}")

    def earlier_dra(self, root, words, *, check=True):
        program = earlier_release.program(root, "dra_cli")
        command = [*program, *words.split(), f"--kubeconfig={self.cluster.kubeconfig}"]
        subprocess.run(command, stdin=subprocess.DEVNULL, check=check)

    def rule_names(self):
        return {rule["metadata"]["name"] for rule in self.cluster.api("GET", self.rules)["items"]}

    def tainted(self):
        rules = self.cluster.api("GET", self.rules)["items"]
        return {rule["spec"]["deviceSelector"]["device"] for rule in rules}

    def wait_tainted(self, *names):
        wait_for(f"{names} are tainted", lambda: self.tainted() == set(names), LONG)

    def items(self):
        return [item["spec"]["devices"] for item in self.cluster.api("GET", PATH)["items"]]


@pytest.fixture
def node(cluster, tmp_path):
    made = Node(cluster, tmp_path)
    made.boot("GPU-a", "GPU-b", "GPU-c", "GPU-d")
    yield made
    cluster.api("DELETE", PATH)
    cluster.api("DELETE", f"{GROUP}/resourceslices")
    made.wait_tainted()


def test_both_cards_stay_out_after_a_shift_and_return_together(node):
    with node.operator(*FLAGS):
        assert node.dra("cordon gpu-1").rows[-1] == "Done: 1 device cordoned"
        node.boot("GPU-b")
        node.wait_tainted("gpu-0", "gpu-1")
        assert node.dra("undrain gpu-1").status == 0
        assert node.tainted() == set()


def test_only_a_drain_waits_for_an_unpublished_device_in_use(node):
    node.claim("lost", "gpu-9")
    node.pod("lost", "lost", grace=30)
    with node.operator(*FLAGS):
        assert node.dra("cordon gpu-1").status == 0
        assert node.tainted() == {"gpu-1"}
        drained = node.dra("drain gpu-1 --timeout=3s")
    assert drained.status == 1
    assert "gpu-9, may match but cannot be checked" in drained.out
    assert node.remaining() == {"lost"}


def test_stored_maintenances_survive_an_upgrade_and_a_rollback(node, released):
    earlier = earlier_release.program(released, "dra_operator")
    with node.operator(*FLAGS, program=earlier):
        node.earlier_dra(released, "cordon gpu-0 --name old")
        node.earlier_dra(released, "drain gpu-3")
    stored, rules = node.items(), node.rule_names()

    with node.operator(*FLAGS):
        assert node.dra("cordon gpu-0 --name old").status == 0
        assert node.dra("drain gpu-3").status == 0
        assert node.items() == stored
        assert node.rule_names() == rules
        assert node.dra("cordon gpu-1").status == 0
        assert node.dra("cordon gpu-2 --name new").status == 0
    rules = node.rule_names()

    with node.operator(*FLAGS, program=earlier):
        node.earlier_dra(released, "drain gpu-3")
        assert node.rule_names() == rules
        for ended in ("--name old", "gpu-3", "gpu-1"):
            node.earlier_dra(released, f"undrain {ended}")
        node.boot("GPU-c")
        node.wait_tainted("gpu-0", "gpu-2")
        node.earlier_dra(released, "undrain --name new")
    assert node.rule_names() == set()
    assert node.items() == []


def test_a_stored_cordon_is_renewed_without_a_gap(node, released):
    with node.operator(*FLAGS):
        node.earlier_dra(released, "cordon gpu-1 --name ticket-4711")
        assert node.dra("cordon GPU-b --name ticket-4711-card").status == 0
        node.cluster.api("DELETE", f"{PATH}/ticket-4711")
        wait_for("only the new rule is left", lambda: len(node.rule_names()) == 1, LONG)
        assert node.tainted() == {"gpu-1"}
        node.boot("GPU-b", "GPU-c")
        node.wait_tainted("gpu-0")


def test_an_instance_is_followed_through_two_shifts_without_its_sibling(node):
    node.boot_with_mig("a", "b", "c")
    with node.operator(*FLAGS):
        assert "Done: 1 device cordoned" in node.dra("cordon MIG-b0").rows
        node.boot_with_mig("b", "c")
        node.wait_tainted("mig-0-0", "mig-1-0")
        node.boot_with_mig("a", "c", "b")
        node.wait_tainted("mig-1-0", "mig-2-0")
        assert node.dra("undrain mig-1-0").status == 0
        assert node.tainted() == set()


def test_cordons_of_instances_survive_an_upgrade_and_a_rollback(node, released_0_16):
    earlier = earlier_release.program(released_0_16, "dra_operator")
    node.boot_with_mig("a", "b", "c")
    with node.operator(*FLAGS, program=earlier):
        node.earlier_dra(released_0_16, "cordon MIG-a0 --name old")
        node.earlier_dra(released_0_16, "cordon MIG-a1")
    stored, rules = node.items(), node.rule_names()

    with node.operator(*FLAGS):
        assert node.dra("cordon MIG-a0 --name old").status == 0
        assert node.dra("cordon MIG-a1").status == 0
        assert node.items() == stored
        assert node.rule_names() == rules
        assert node.dra("cordon MIG-c0 --name new").status == 0
        assert node.dra("undrain --name old").status == 0
        assert node.dra("undrain MIG-a1").status == 0
        assert node.tainted() == {"mig-2-0"}
    rules = node.rule_names()

    with node.operator(*FLAGS, program=earlier):
        node.boot_with_mig("b", "c")
        node.wait_tainted("mig-1-0", "mig-2-0")
        assert node.rule_names() > rules
        node.earlier_dra(released_0_16, "undrain --name new")
    assert node.rule_names() == set()
    assert node.items() == []


#: So many names leave no room for all their followers in one maintenance.
MANY = 66


def boot_many(node):
    """Publishes MANY instances, and returns their names."""
    node.boot_with_mig(*range(MANY // 2))
    return [f"mig-{n // 2}-{n % 2}" for n in range(MANY)]


def test_kubectl_ends_a_drain_with_its_supplement(node):
    names = " ".join(f"{node.name}/gpu-{n}" for n in range(MANY))
    node.boot(*(f"GPU-{n}-x" for n in range(MANY)))
    with node.operator(*FLAGS):
        assert node.dra(f"drain {names} --name firmware").status == 0
    assert len(node.items()) == 2
    node.cluster.api("DELETE", f"{PATH}/firmware")
    node.wait_tainted()
    assert node.items() == []


def test_a_supplement_outlives_a_drain_whose_last_name_is_returned(node):
    names = boot_many(node)
    with node.operator(*FLAGS):
        done = node.dra(f"cordon {' '.join(names)} --name firmware")
        assert f"Done: {MANY} devices cordoned" in done.rows
        stored = node.cluster.api("GET", f"{PATH}/firmware")["spec"]["devices"]
        kept = [item for item in stored if item.get("device") == "mig-0-0"]
        node.cluster.api("PATCH", f"{PATH}/firmware", {"spec": {"devices": kept}}, patch="merge")
        in_supplement = 2 * MANY - DEVICES_MAX
        wait_for("the others return", lambda: len(node.tainted()) == 1 + in_supplement, LONG)
        assert node.dra("undrain mig-0-0 --name firmware").status == 0
        (supplement,) = node.cluster.api("GET", PATH)["items"]
        assert "ownerReferences" not in supplement["metadata"]
        assert len(node.tainted()) == in_supplement
        assert node.dra("undrain --name firmware").status == 0
    assert node.tainted() == set()


def test_a_drain_that_is_restored_without_owners_keeps_its_supplement(node):
    names = boot_many(node)
    with node.operator(*FLAGS):
        assert node.dra(f"cordon {' '.join(names)} --name firmware").status == 0
        backup = node.cluster.api("GET", PATH)["items"]
        node.cluster.api("DELETE", f"{PATH}/firmware")
        node.wait_tainted()
        for stored in backup:
            metadata = {key: stored["metadata"][key] for key in ("name", "annotations")}
            node.cluster.api("POST", PATH, {**KIND, "metadata": metadata, "spec": stored["spec"]})
        node.wait_tainted(*names)
        assert len(node.items()) == 2
        assert node.dra("undrain --name firmware").status == 0
    assert node.items() == []
    assert node.tainted() == set()


def test_a_stored_supplement_ends_with_its_drain_and_a_new_one_after_a_rollback(
    node, released_0_16
):
    names = " ".join(f"{node.name}/gpu-{n}" for n in range(MANY))
    node.boot(*(f"GPU-{n}-x" for n in range(MANY)))
    with node.operator(*FLAGS):
        node.earlier_dra(released_0_16, f"cordon {names} --name old")
        assert node.dra("undrain --name old").status == 0
        assert node.items() == []
        assert node.dra(f"cordon {' '.join(boot_many(node))} --name new").status == 0
    node.earlier_dra(released_0_16, "undrain --name new", check=False)
    node.wait_tainted()
    assert node.items() == []
