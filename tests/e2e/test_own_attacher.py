"""The attacher of the manual is added to the operator's image, as the reference describes."""

import re
import shlex

import pytest

from dra_image import archive
from dra_testing.e2e.namespace import Namespace
from dra_testing.objects.builders import claim, request
from dra_testing.objects.pods import sleeping_pod
from testcluster import helm
from testcluster.driver_image import IMAGE, ensure_driver_image
from testcluster.fixtures import running
from testcluster.installation import DAEMONSET, NAMESPACE
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY

pytestmark = [pytest.mark.node, pytest.mark.timeout(1800)]

GUIDE = (REPOSITORY / "docs/build/binding.md").read_text()
PAGE = (REPOSITORY / "docs/reference/attacher-setups.md").read_text()
PAGE = PAGE.replace("REGISTRY", "localhost")
#: How the block of each file begins.
FILES = {
    "Dockerfile": "ARG ",
    "attacher_values.yaml": "# attacher_values.yaml",
}


def attacher_module():
    """The guide's attacher, with the parameters that it imports from its package."""
    code = re.search(r"(?s)```python\n(# acme_driver/attacher.py.*?)```", GUIDE)[1]
    parameters = re.search(r"(?s)@dataclass.*?\n\n", GUIDE)[0]
    imports = "from dataclasses import dataclass\nfrom typing import Literal\n"
    code = code.replace("from .driver import Parameters", imports + parameters)
    return code.replace("AcmeAttacher", "MyAttacher")


@pytest.fixture
def project(tmp_path):
    folder = tmp_path / "project"
    folder.mkdir()
    for name, start in FILES.items():
        (folder / name).write_text(re.search(rf"(?s)```\w+\n({start}.*?)```", PAGE)[1])
    (folder / "my_attacher.py").write_text(attacher_module())
    for file in folder.iterdir():
        file.chmod(0o600)  # as with a strict umask
    return folder


@pytest.fixture
def cluster(pytestconfig, project, tmp_path):
    base = ensure_driver_image()
    image = tmp_path / "attacher.tar"
    build = re.search(r"docker build --build-arg (?P<argument>\w+)=\S+ -t (?P<name>\S+)", PAGE)
    archive.build_on(base, build["argument"], project, build["name"], image)
    with running(pytestconfig, node=True) as cluster:
        cluster.node.import_image(base)
        cluster.node.import_image(image)
        yield cluster


def arguments_of(program):
    command = re.search(rf"(?m)^{program} (.*)", PAGE)[1]
    return shlex.split(command.replace("CHART", shlex.quote(helm.CHART)))


def test_a_pod_waits_for_the_attacher_and_then_runs(cluster, project, monkeypatch):
    driver = {"profile": "gpu", "options": {"binding-condition": "Ready"}}
    helm.install(cluster, "--wait", driver=driver)
    users = Namespace(cluster, "users")
    users.apply(
        claim("attached", request("gpu")),
        sleeping_pod("waiting", {"gpu": {"resourceClaimName": "attached"}}, {"app": ["gpu"]}),
    )

    def is_waiting():
        return "BindingConditionsPending" in cluster.kubectl("get", "events", "-n", "users")

    wait_for("the scheduler waits for the condition", is_waiting, 120.0)
    assert "nodeName" not in users.get("pod", "waiting")["spec"]

    monkeypatch.chdir(project)
    helm.run(cluster, *arguments_of("helm"))
    cluster.kubectl(*arguments_of("kubectl"))
    users.running("waiting", timeout=180.0)

    assert "GPU_DEVICE_0=gpu-0" in cluster.kubectl("exec", "-n", "users", "waiting", "--", "env")
    operators = "--selector=app.kubernetes.io/name=dragoman-operator"
    log = cluster.kubectl("logs", "-n", NAMESPACE, operators, "--tail=-1", "--ignore-errors")
    assert "my_attacher:MyAttacher" in log
    daemon_set = cluster.kubectl_json("get", "-n", NAMESPACE, "daemonset", DAEMONSET)
    assert daemon_set["spec"]["template"]["spec"]["containers"][0]["image"] == IMAGE
