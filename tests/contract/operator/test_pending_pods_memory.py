"""``--explain-pending-after`` keeps within the memory limit of the operator's container."""

import sys

import pytest

from dra_testing.operator_harness import Operator, pod_spec
from testcluster import kubeconfig
from testcluster.polling import wait_for

pytestmark = pytest.mark.variation

#: Runs ``FILE python -m dra_operator …`` as if FILE were that of its cgroup.
WITH_LIMIT = """
import pathlib, sys
from dra_operator import app
from dra_operator.process import memory
memory.LIMIT_FILES = [pathlib.Path(sys.argv[1])]
sys.exit(app.main(sys.argv[5:]))
"""


def start(api, folder, limit):
    status = {"allocatable": {"pods": "9"}}
    api.ok("POST", "/api/v1/nodes", {"metadata": {"name": "n1"}, "status": status})
    spec = pod_spec("missing") | {"tolerations": [{"operator": "Exists"}]}
    api.ok("POST", "/api/v1/namespaces/default/pods", {"metadata": {"name": "job"}, "spec": spec})
    file = folder / "memory.max"
    file.write_text(f"{limit}\n")
    flags = ("--mode=observe", "--no-leader-election", "--explain-pending-after=1")
    account = kubeconfig.write(folder / "config", api.url)
    prefix = (sys.executable, "-c", WITH_LIMIT, str(file))
    return Operator(None, folder / "log", *flags, account=account, prefix=prefix)


def is_explained(api):
    return "DevicesUnavailable" in str(api.ok("GET", "/apis/events.k8s.io/v1/events"))


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_it_declines_near_the_limit(embedded_api, tmp_path):
    with start(embedded_api, tmp_path, 64 * 2**20) as operator:
        warning = operator.wait_for("pending pods not explained", timeout=60)
        assert "limit of 64 MiB; raise operator.resources.limits.memory" in warning["reason"]
        wait_for("it is ready", lambda: operator.get("/readyz")[0] == 200)
        assert not is_explained(embedded_api)


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
@pytest.mark.parametrize("limit", [700 * 2**20, "max"])
def test_it_explains_if_there_is_room(embedded_api, tmp_path, limit):
    with start(embedded_api, tmp_path, limit):
        wait_for("an Event", lambda: is_explained(embedded_api), 60)
