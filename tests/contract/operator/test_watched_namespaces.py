"""With ``--namespace``, the operator sees the pods and claims of these namespaces alone."""

import pytest

from dra_testing.operator import operator_process
from dra_testing.operator.operator_process import EvictionHarness
from testcluster.polling import wait_for

pytestmark = pytest.mark.any_cluster


def test_a_pod_is_evicted_only_in_a_watched_namespace(make_control_plane, tmp_path):
    cluster = make_control_plane(
        controllers="*,-device-taint-eviction-controller", without=("kube-scheduler",)
    )
    operator_process.install(cluster)
    outside, first, second = (EvictionHarness(cluster, tmp_path) for _ in range(3))
    for harness in (outside, first, second):
        harness.pod_with("dev-0", "a")
    outside.rule("r")
    first.rule("r")
    watched = (f"--namespace={harness.name}" for harness in (first, second))
    with first.operator("--mode=evict", "--pool-share=1", *watched) as operator:
        wait_for("the first pod is evicted", lambda: not first.remaining(), timeout=60)
        second.rule("r")
        wait_for("the second pod is evicted", lambda: not second.remaining())
        assert outside.remaining() == {"a"}
        assert operator.get("/readyz")[0] == 200
