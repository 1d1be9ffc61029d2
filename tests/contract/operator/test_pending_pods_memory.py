"""``--explain-pending-after`` keeps within the memory limit of the operator's container."""

import sys

import pytest

from dra_testing.objects import builders, large_objects
from dra_testing.objects.builders import resource_slice
from dra_testing.objects.large_objects import compact
from dra_testing.operator.operator_process import Operator, pod_spec
from dra_testing.programs import process_figures
from testcluster import kubeconfig
from testcluster.polling import wait_for

pytestmark = pytest.mark.slow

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


CLAIMS = "/apis/resource.k8s.io/v1/namespaces/a/resourceclaims"
PODS = "/api/v1/namespaces/a/pods"


def create_pending(api, name, claim=None, claim_names=None, **metadata):
    if claim:
        api.ok("POST", CLAIMS, compact(claim))
    pod = large_objects.pod(name, claim_names or [name], **metadata)
    pod["spec"]["tolerations"] = [{"operator": "Exists"}]
    api.ok("POST", PODS, compact(pod))


def create_class_and_device(api):
    api.ok("POST", "/api/v1/namespaces", {"metadata": {"name": "a"}})
    api.ok("POST", "/apis/resource.k8s.io/v1/deviceclasses", builders.device_class("any", "d.io"))
    published = resource_slice("n1", {"name": "gpu-0"}, driver="d.io")
    api.ok("POST", "/apis/resource.k8s.io/v1/resourceslices", published)


def notes(api):
    events = api.ok("GET", "/apis/events.k8s.io/v1/events")["items"]
    explained = (event for event in events if event["reason"] == "DevicesUnavailable")
    return {event["regarding"]["name"]: event["note"] for event in explained}


def large_pods(api):
    for number in range(24):
        create_pending(api, f"p{number}", labels=large_objects.labels(40_000))


def large_claims(api):
    for number in range(24):
        create_pending(api, f"p{number}", large_objects.claim_with_parameters(f"p{number}"))


def long_selectors(api):
    claim = large_objects.claim("p0")
    expressions = [f"[{'1,' * 5000}{number}].size() > 0" for number in range(4)]
    selectors = [{"cel": {"expression": expression}} for expression in expressions]
    claim["spec"]["devices"]["requests"][0]["exactly"]["selectors"] = selectors
    create_pending(api, "p0", claim)


def one_claim_named_many_times(api):
    create_pending(api, "p0", large_objects.claim("p0"), ["p0"] * 2000)


def many_extended_resources(api):
    pod = large_objects.pod("p0", [])
    resources = {"limits": {"deviceclass.resource.kubernetes.io/any": "1"}}
    pod["spec"]["containers"] = [
        {"name": f"c{number}", "image": "none", "resources": resources} for number in range(257)
    ]
    api.ok("POST", PODS, compact(pod))


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
@pytest.mark.parametrize(
    "create",
    [large_pods, large_claims, long_selectors, one_claim_named_many_times, many_extended_resources],
)
def test_oversized_pods_are_skipped_and_the_others_explained(embedded_api, tmp_path, create):
    create_class_and_device(embedded_api)
    create(embedded_api)

    with start(embedded_api, tmp_path, 400 * 2**20) as operator:
        skipped = operator.wait_for("pending pod not explained", timeout=120)
        wait_for("the ordinary pod is explained", lambda: "job" in notes(embedded_api), 120)
        assert process_figures.peak(operator.pid) < 350

    assert skipped["pod"] == "a/p0"
    assert "too large; use dra explain" in skipped["reason"]
    assert set(notes(embedded_api)) == {"job"}


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_the_device_of_an_oversized_claim_still_counts_as_in_use(embedded_api, tmp_path):
    create_class_and_device(embedded_api)
    holder = embedded_api.ok("POST", CLAIMS, compact(large_objects.claim_with_parameters("holder")))
    holder["status"] = builders.allocated(builders.result("d.io", "n1", "gpu-0"))
    embedded_api.ok("PUT", f"{CLAIMS}/holder/status", compact(holder))
    create_pending(embedded_api, "waits", large_objects.claim("waits"))

    with start(embedded_api, tmp_path, "max"):
        note = wait_for("its explanation", lambda: notes(embedded_api).get("waits"), 60)

    assert "a/holder" in note
