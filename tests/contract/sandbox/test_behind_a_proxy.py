"""The product reaches a sandbox directly, although the shell names a proxy and no exceptions."""

import os
import socketserver
import subprocess
import sys
import threading

import pytest

from dra_docs import sessions
from dra_testing.objects import builders
from dra_testing.programs.command_line import dra
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY


@pytest.fixture
def environment():
    """The variables of a shell with a proxy. The test fails if the proxy gets a request."""
    requests = []

    class Refusing(socketserver.StreamRequestHandler):
        def handle(self):
            requests.append(self.rfile.readline())
            self.wfile.write(b"HTTP/1.0 501 Not Implemented\r\n\r\n")

    variables = {k: v for k, v in os.environ.items() if not k.startswith("PYTEST_")}
    del variables["no_proxy"], variables["NO_PROXY"]
    with socketserver.TCPServer(("127.0.0.1", 0), Refusing) as proxy:
        threading.Thread(target=proxy.serve_forever, args=(0.01,), daemon=True).start()
        for name in ("http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY"):
            variables[name] = f"http://127.0.0.1:{proxy.server_address[1]}"
        yield variables
        proxy.shutdown()
    assert requests == []


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("selection", ["gets_its_device", "not gets_its_device"])
def test_the_tests_of_a_new_driver_pass(selection, environment, tmp_path):
    project = tmp_path / "my projects" / "acme"
    assert dra("new-driver", "acme", f"--directory={project}").status == 0
    command = [sys.executable, "-m", "pytest", "-q", "-k", selection]
    done = subprocess.run(
        command, cwd=project, env=environment, umask=0o077, capture_output=True, check=False
    )
    assert done.returncode == 0, done.stdout.decode()


@pytest.mark.slow
def test_the_handler_of_the_readme_labels_a_claim(environment, dra_sandbox, tmp_path):
    steps = sessions.steps(REPOSITORY / "README.md")
    save = next(step for step in steps if step.section == "Add a kopf handler")
    subprocess.run(["sh", "-c", save.command], cwd=tmp_path, check=True)
    environment["KUBECONFIG"] = str(dra_sandbox.kubeconfig)
    environment["DRA_OPERATOR_LEADER_ELECTION"] = "false"
    dra_sandbox.apply(builders.claim("new", builders.request("r", "any")))

    def team():
        (claim,) = dra_sandbox.objects("resourceclaims")
        return claim["metadata"]["labels"]["team"]

    command = [sys.executable, "-m", "kopf", "run", "-A", "-m", "dra_operator.embedded"]
    with subprocess.Popen([*command, "my_handlers.py"], cwd=tmp_path, env=environment) as kopf:
        try:
            assert wait_for("the claim has a label", team, timeout=60) == "default"
        finally:
            kopf.terminate()
