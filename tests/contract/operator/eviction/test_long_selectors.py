"""No eviction waits for the selectors of a tenant to be parsed."""

import sys

import pytest

from dra_testing.objects import builders
from dra_testing.operator import operator_process
from dra_testing.operator.operator_process import GROUP, NODE, EvictionHarness, pod_spec
from testcluster import fixtures
from testcluster.polling import wait_for

pytestmark = [pytest.mark.control_plane, pytest.mark.any_cluster, pytest.mark.slow]

#: Runs ``FILE python -m dra_operator …``. It creates FILE at the first selector, and parses that
#: again and again until FILE is gone, as if a tenant had selectors without end.
ENDLESS = """
import pathlib, sys
from dra_core.cel.evaluate import compiler
from dra_core.cel.syntax.parser import parse
from dra_operator import app
def endless(text):
    busy = pathlib.Path(sys.argv[1])
    busy.touch()
    while busy.exists():
        parse(text)
    compiler.parse = parse
    return parse(text)
compiler.parse = endless
sys.exit(app.main(sys.argv[5:]))
"""


@pytest.fixture
def harness(pytestconfig, tmp_path):
    controllers = "*,-device-taint-eviction-controller"
    with fixtures.running(
        pytestconfig, controllers=controllers, without=("kube-scheduler",)
    ) as made:
        operator_process.install(made)
        yield EvictionHarness(made, tmp_path)


def add_pending_pod(harness):
    api = harness.cluster.api
    api("PATCH", f"/api/v1/nodes/{NODE}/status", {"status": {"allocatable": {"pods": "9"}}})
    api("POST", f"{GROUP}/deviceclasses", {"metadata": {"name": "any"}, "spec": {}})
    selectors = builders.selectors(f"0 in [{'1,' * 5000}]")
    claim = builders.claim("long", builders.request("r", "any", selectors=selectors))
    api("POST", f"{GROUP}/namespaces/{harness.name}/resourceclaims", claim)
    spec = pod_spec("long") | {"tolerations": [{"operator": "Exists"}]}
    pod = {"metadata": {"name": "pending"}, "spec": spec}
    api("POST", f"/api/v1/namespaces/{harness.name}/pods", pod)


def test_a_pod_is_evicted_while_long_selectors_are_parsed(harness, tmp_path):
    harness.slice("s", {"name": "dev-0"}, {"name": "dev-1"})
    harness.pod_with("dev-0", "victim")
    add_pending_pod(harness)
    busy = tmp_path / "busy"
    flags = ("--mode=evict", "--pool-share=1", "--no-leader-election", "--explain-pending-after=1")
    with harness.operator(*flags, prefix=(sys.executable, "-c", ENDLESS, str(busy))):
        wait_for("the operator parses", busy.exists, 60)
        harness.rule("r", device="dev-0")
        wait_for("the pod is evicted", lambda: harness.remaining() == {"pending"})
        busy.unlink()
