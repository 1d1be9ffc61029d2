"""``dra simulate`` on a snapshot that lacks the claims of other namespaces."""

import pytest

from dra_core.cluster.snapshot import HEADER
from dra_testing.objects.builders import request
from dra_testing.objects.small_clusters import node, pod, template, workload
from dra_testing.programs.command_line import dra, write

DOUBT = "other namespaces may have the devices"


@pytest.fixture
def simulate(tmp_path):
    def run(objects, *flags, all_claims=False):
        spec = {"kinds": ["ResourceClaim", "Node"], "minor": 37, "allClaims": all_claims}
        header = HEADER | {"metadata": {"name": "snapshot"}, "spec": spec}
        files = ["-f", write(tmp_path / "cluster", header, *node("n1", 1))]
        if objects:
            files += ["-f", write(tmp_path / "new", *objects)]
        return dra("simulate", *files, *flags)

    return run


@pytest.mark.parametrize(
    ("objects", "flags", "status"),
    [
        pytest.param([template(), pod("p")], [], 0, id="a pod"),
        pytest.param([template(), workload()], [], 0, id="a Deployment"),
        pytest.param([template(), workload(replicas=2)], [], 1, id="too many replicas"),
        pytest.param([], ["--without=n1"], 0, id="a lost node"),
    ],
)
@pytest.mark.parametrize("all_claims", [False, True], ids=["tenant", "administrator"])
def test_the_verdict_has_the_doubt_and_keeps_its_status(
    simulate, objects, flags, status, all_claims
):
    done = simulate(objects, *flags, all_claims=all_claims)
    assert (DOUBT in done.rows[0]) is not all_claims
    assert done.status == status
    as_json = simulate(objects, *flags, "-o", "json", all_claims=all_claims)
    assert (DOUBT in as_json.out) is not all_claims
    assert as_json.json()["allClaims"] is all_claims


def test_no_change_is_promised_to_fit(simulate):
    objects = [template(request("gpu", count=2)), workload()]
    assert "would fit" in simulate(objects, all_claims=True).out
    assert "would fit" not in simulate(objects).out
