"""docs/build/binding.md is followed in kind: one package, one image and one release.

The tests run in order, in one cluster, which never has dragoman's own release.
"""

import re
import textwrap

import pytest

from dra_docs import sessions
from dra_testing.e2e import kind_machine
from dra_testing.programs import installed_package
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY

pytestmark = [pytest.mark.node, pytest.mark.timeout(2400)]

PAGE = REPOSITORY / "docs/build/binding.md"
#: The other sections need no project, or pytest; test_documented_commands.py runs them.
SECTIONS = (
    "Start a project",
    "Publish a device with a binding condition",
    "Write an attacher",
    "Install one release",
)
HEALTHY = 'api.Health("Healthy")'
BROKEN = 'api.Health("Unhealthy", value="media")'


@pytest.fixture(scope="module")
def cluster():
    with kind_machine.running() as machine:
        yield machine


@pytest.fixture(scope="module")
def project(cluster, tmp_path_factory):
    folder = tmp_path_factory.mktemp("binding")
    dra = installed_package.install(installed_package.wheel(folder / "dist"), folder / "venv")
    commands = [step.command for step in sessions.steps(PAGE) if step.section in SECTIONS]
    cluster.run("bash", "-ec", "\n".join([f"cd {folder}", f"PATH={dra.parent}:$PATH", *commands]))
    kind_machine.add_wheels(folder / "acme" / "dragoman")
    return folder / "acme"


def logs(cluster, part):
    selector = f"--selector=app.kubernetes.io/name=acme-dragoman-{part}"
    return cluster.kubectl("-n", "acme", "logs", selector, "--tail=-1")


def taints(cluster):
    return cluster.kubectl("get", "resourceslices", "-o=jsonpath={..taints}")


def test_make_kind_runs_the_example(cluster, project):
    assert "ACME_0=attached" in cluster.run("make", "-C", str(project), "kind")


def test_the_image_of_the_dockerfile_runs_all_three_parts(cluster, project):
    cluster.kubectl("delete", "-f", str(project / "example.yaml"))
    cluster.run("helm", "uninstall", "acme", "-n", "acme", "--wait")
    cluster.kubectl("-n", "acme", "wait", "--for=delete", "pods", "--all", "--timeout=3m")
    cluster.kubectl("delete", "resourceslices", "--all")
    (block,) = re.findall(r"(?m)^    docker build .*\n(?:    .*\n)+", PAGE.read_text())
    # There is no registry, and the package is installed only in the image.
    script = textwrap.dedent(block).replace("REGISTRY", "localhost")
    script = script.replace("docker push", f"kind load docker-image --name {cluster.name}")
    program = "docker run --rm --network=none localhost/acme-driver:0.1.0"
    script = script.replace("acme-driver --admission-policy", f"{program} --admission-policy")

    printed = cluster.run("bash", "-eo", "pipefail", "-c", f"cd {project}\n{script}")

    assert "ACME_0=attached" in printed
    images = cluster.kubectl(
        "-n", "acme", "get", "pods", "-o=jsonpath={..spec.containers[*].image}"
    )
    assert set(images.split()) == {"localhost/acme-driver:0.1.0"}
    assert "attaching with speed High" in logs(cluster, "attacher")


def test_a_fault_taints_the_devices_and_the_taints_outlast_the_publishers(cluster, project):
    source = project / "acme_driver" / "driver.py"
    sound = source.read_text()

    def install(tag, health):
        source.write_text(sound.replace(HEALTHY, health))
        image = f"localhost/acme-driver:{tag}"
        cluster.run("docker", "build", f"--tag={image}", str(project))
        cluster.run("kind", "load", "docker-image", f"--name={cluster.name}", image)
        chart = str(project / "dragoman/manifests/chart")
        flags = "--reuse-values", f"--set=image.tag={tag}", "--wait"
        cluster.run("helm", "upgrade", "acme", chart, "-n", "acme", *flags)

    install("broken", BROKEN)
    before = wait_for("the taints", lambda: taints(cluster), 120)
    assert "acme.example.com/unhealthy" in before
    events = "-n", "acme", "get", "events", "--field-selector=reason=DeviceUnhealthy"
    wait_for("the Event", lambda: "fabric/acme-0" in cluster.kubectl(*events), 60)

    install("failing", "1 / 0")
    wait_for("a new leader", lambda: "health check failed" in logs(cluster, "publisher"), 120)
    assert taints(cluster) == before
