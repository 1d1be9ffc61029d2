"""`kubectl logs` shows where a constructor hangs, with and without the runtime's seccomp filter."""

import json
from pathlib import Path

import pytest

from dra_testing import library_driver
from testcluster import helm
from testcluster.driver_image import ensure_driver_image
from testcluster.fixtures import running
from testcluster.installation import DAEMONSET, NAMESPACE
from testcluster.polling import slowdown, wait_for

pytestmark = pytest.mark.node


@pytest.fixture
def cluster(pytestconfig):
    image = ensure_driver_image()
    with running(pytestconfig, node=True) as made:
        made.node.import_image(image)
        yield made


def install_hanging_driver(cluster, **values):
    script = 'export STATE=/dev/shm; : >$STATE/hang-__init__; exec python3 -c "$@"'
    program = Path(library_driver.__file__).read_text()
    driver = {
        "name": library_driver.DRIVER,
        "profile": "cards",
        "command": ["sh", "-c", script, "sh", program],
    }
    helm.install(cluster, driver=driver | values, operator={"enabled": False})


def wait_for_stack(cluster, *flags):
    def log():
        selector = f"--selector=app.kubernetes.io/name={DAEMONSET}"
        text = cluster.kubectl("logs", "-n", NAMESPACE, selector, "--tail=-1", *flags, check=False)
        return text if "in call_library" in text else None

    return wait_for("the log has the stack", log, 120.0)


def test_the_default_pod_logs_the_stack_while_it_hangs(cluster):
    install_hanging_driver(cluster)
    log = wait_for_stack(cluster)
    assert log.count("driver call is still running") == 1
    assert "in __init__" in log


def test_a_privileged_pod_logs_the_stack_when_its_startup_probe_gives_up(cluster):
    install_hanging_driver(cluster, securityContext={"privileged": True})
    container = {"name": "driver", "startupProbe": {"failureThreshold": round(15 * slowdown())}}
    patch = {"spec": {"template": {"spec": {"containers": [container]}}}}
    cluster.kubectl("patch", "-n", NAMESPACE, "daemonset", DAEMONSET, "-p", json.dumps(patch))
    log = wait_for_stack(cluster, "--previous")
    assert "driver call is still running" not in log
    assert "stopped in the driver's constructor" in log
    assert "in __init__" in log
