"""Helps tests to follow the project's advice on a real node, as a user would."""

import os
import re
import shlex
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

from dra_testing.e2e.namespace import Namespace
from dra_testing.objects.pods import sleeping_pod
from dra_testing.programs.command_line import dra
from testcluster import helm
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY

#: Seconds. The kubelet retries a pod after up to 90.
TIMEOUT = 150.0


def section(page, heading):
    """Returns the text from a heading of a page in ``docs`` to the next heading."""
    text = (REPOSITORY / "docs" / page).read_text()
    return re.search(rf"(?ms)^#+ {re.escape(heading)}\n(.*?)(?=^##|\Z)", text)[1]


def scripts(page, heading):
    """Returns the ``sh`` blocks of a section."""
    return re.findall(r"(?s)```sh\n(.*?)```", section(page, heading))


def shell(cluster, script, **placeholders):
    """Runs commands from a page or a message against the cluster, and returns their output."""
    for placeholder, value in placeholders.items():
        script = re.sub(rf"\b{placeholder}\b", shlex.quote(str(value)), script)
    checkout = cluster.run / "checkout"
    if not checkout.exists():
        checkout.mkdir()
        (checkout / "manifests").symlink_to(REPOSITORY / "manifests")
    programs = (sys.executable, cluster.record.program("kubectl"), helm.program())
    folders = [str(Path(program).parent) for program in programs]
    environment = {
        "PATH": os.pathsep.join([*folders, os.environ["PATH"]]),
        "KUBECONFIG": str(cluster.kubeconfig),
        "KUBECACHEDIR": str(cluster.run / "kubectl-cache"),
    }
    done = subprocess.run(
        ["bash", "-e", "-o", "pipefail", "-c", script],
        cwd=checkout,
        env=os.environ | environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout


class Doctor:
    """Runs ``dra doctor`` on a cluster or, with ``on_node``, on the files of its node."""

    def __init__(self, cluster, *, on_node=False):
        if on_node:
            node = cluster.require_node()
            self.flags = ("--node", "--kubelet-root", node.kubelet_root, "--cdi-dir", node.cdi_dir)
        else:
            self.flags = ("--min-age=0", "--kubeconfig", cluster.kubeconfig)

    def findings(self, code):
        report = dra("doctor", "-o", "json", *self.flags).json()
        return [finding for finding in report["findings"] if finding["code"] == code]

    def advice(self, code):
        """Waits for a finding, and returns its fix."""
        return wait_for(code, lambda: self.findings(code), TIMEOUT, interval=1)[0]["fix"]

    def wait_until_cured(self, code):
        wait_for(f"{code} is gone", lambda: not self.findings(code), TIMEOUT, interval=1)


def user_of(name, source):
    """Returns a pod that gets its devices from a claim or from a template."""
    field = "resourceClaimName"
    if source["kind"] == "ResourceClaimTemplate":
        field = "resourceClaimTemplateName"
    return sleeping_pod(name, {"device": {field: source["metadata"]["name"]}}, {"a": ["device"]})


class Deployment:
    """Creates a claim or a template, and a Deployment of the same name that uses it.

    Like most real pods, its pods take some seconds to stop, so their replacements overlap them.
    """

    def __init__(self, namespace, source, replicas=1):
        self.namespace = namespace
        self.name = source["metadata"]["name"]
        self.replicas = replicas
        spec = user_of(self.name, source)["spec"]
        spec["terminationGracePeriodSeconds"] = 6
        spec["containers"][0]["command"] = ["sleep", "3600"]
        labels = {"app": self.name}
        deployment = {
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": self.name},
            "spec": {
                "replicas": replicas,
                "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": spec},
            },
        }
        namespace.apply(source, deployment)

    def kubectl(self, *arguments):
        return self.namespace.cluster.kubectl("-n", self.namespace.name, *arguments)

    def pods(self):
        path = f"/api/v1/namespaces/{self.namespace.name}/pods?labelSelector=app={self.name}"
        return self.namespace.cluster.api("GET", path)["items"]

    def running(self):
        """Waits until exactly the wanted replicas exist and run, and returns their names."""

        def names():
            pods = self.pods()
            assert [item["status"]["phase"] for item in pods] == ["Running"] * self.replicas
            assert not any("deletionTimestamp" in item["metadata"] for item in pods)
            return [item["metadata"]["name"] for item in pods]

        return wait_for(f"Deployment {self.name} runs", names, TIMEOUT, interval=0.5)

    def scale(self, replicas):
        self.kubectl("scale", "deployment", self.name, f"--replicas={replicas}")

    def stop(self):
        self.scale(0)
        wait_for(f"the pods of {self.name} are gone", lambda: not self.pods(), TIMEOUT, interval=1)

    def start(self):
        self.scale(self.replicas)
        return self.running()

    def delete_pods(self):
        self.kubectl("delete", "pods", f"--selector=app={self.name}")


@contextmanager
def healthy_pod(cluster, source):
    """Runs a pod with a device during the block, and checks that nothing has disturbed it.

    Afterwards, the pod and its claim must be deletable, which needs a working driver.
    """
    namespace = Namespace(cluster, "healthy")
    namespace.apply(source, user_of("healthy", source))
    (before,) = namespace.running("healthy", timeout=TIMEOUT)
    (claim,) = namespace.get("resourceclaims")["items"]
    yield namespace
    (after,) = namespace.running("healthy")
    assert "deletionTimestamp" not in after["metadata"]
    assert _container_id(after) == _container_id(before)
    assert list(cluster.node.cdi_dir.glob(f"*{claim['metadata']['uid']}.json"))
    namespace.delete("pods,resourceclaims", "--all")


def _container_id(running_pod):
    return running_pod["status"]["containerStatuses"][0]["containerID"]
