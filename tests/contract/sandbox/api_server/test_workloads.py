"""What kubectl and Helm need of workloads, and what the sandbox says of those it does not run."""

from __future__ import annotations

import subprocess

import pytest

from dra_sandbox.client import AsyncApiClient
from dra_testing.api import scheduling_harness
from dra_testing.api.embedded_api import serve
from dra_testing.objects.small_clusters import pod_spec, workload
from dra_testing.programs.command_line import dra
from testcluster import build, helm, kubeconfig
from testcluster.errors import ApiError, NotFound, Unavailable
from testcluster.polling import wait_for
from testcluster.progress import Progress

DEPLOYMENTS = "/apis/apps/v1/namespaces/ml/deployments"
JOB = workload(pod_spec(restartPolicy="Never"), "Job")


@pytest.fixture(scope="module")
def api():
    with serve() as made, scheduling_harness.running(lambda: AsyncApiClient(made.url)):
        made.ok("POST", "/api/v1/namespaces", {"metadata": {"name": "ml"}})
        yield made


def test_scale(api):
    api.ok("POST", DEPLOYMENTS, workload(pod_spec(resourceClaims=[])))
    path = f"{DEPLOYMENTS}/app/scale"
    before = api.ok("GET", path)
    assert before["status"]["selector"] == "app=app"
    api.ok("PATCH", path, {"spec": {"replicas": 3}}, patch="merge")
    wait_for("it has 3 pods", lambda: api.ok("GET", path)["status"]["replicas"] == 3)
    with pytest.raises(ApiError, match="has been modified"):
        api.ok("PUT", path, before)
    with pytest.raises(ApiError, match="greater than or equal to 0"):
        api.ok("PATCH", path, {"spec": {"replicas": -1}}, patch="merge")


def test_explain_says_that_a_job_does_not_run(api, tmp_path):
    api.ok("POST", "/apis/batch/v1/namespaces/ml/jobs", JOB)
    words = "explain", "job/ml/app", "--kubeconfig", kubeconfig.write(tmp_path / "config", api.url)
    wait_for("it is said", lambda: "sandbox does not create pods for a Job" in dra(*words).rows[0])


def test_taint_rules_need_their_gate():
    path = "/apis/resource.k8s.io/v1beta2/devicetaintrules"
    with serve(36) as api, pytest.raises(NotFound):
        api.ok("GET", path)
    with serve(36, DRADeviceTaintRules=True) as api:
        assert api.ok("GET", path)["items"] == []


@pytest.mark.control_plane
def test_with_helm_and_kubectl(dra_sandbox, tmp_path):
    try:
        programs = {
            "kubectl": build.ensure("kube-1.37", Progress()) / "kubectl",
            "helm": helm.program(),
        }
    except Unavailable as reason:
        pytest.skip(str(reason))
    environment = {"KUBECONFIG": str(dra_sandbox.kubeconfig), "HOME": str(tmp_path)}

    def run(line):
        program, *words = line.split()
        command = [programs[program], *words]
        done = subprocess.run(
            command, env=environment, cwd=tmp_path, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stderr
        return done.stdout + done.stderr

    run("helm create demo")
    run("helm install demo ./demo --wait --timeout=90s")
    run("kubectl scale deploy/demo --replicas=2")
    run("kubectl rollout status deploy/demo --timeout=90s")
    run("kubectl scale deploy/demo --current-replicas=2 --replicas=3")
    run("kubectl wait deploy/demo --for=jsonpath={.status.readyReplicas}=3 --timeout=90s")
    assert "Warning: The sandbox does not create pods" in run("kubectl create job j --image=none")
