"""Builders of one name take different arguments, so each refuses those of its namesake."""

import pytest

from dra_testing.objects import builders, small_clusters

REQUEST = builders.request("gpu")
MIX_UPS = {
    "labels of a small node": lambda: small_clusters.node("n", labels={"zone": "b"}),
    "namespace of a small pod": lambda: small_clusters.pod("p", namespace="web"),
    "status of a small pod": lambda: small_clusters.pod("p", status={"phase": "Running"}),
    "namespace of a small template": lambda: small_clusters.template(REQUEST, namespace="web"),
    "name before the requests": lambda: small_clusters.template("gpu", REQUEST),
    "claim in place of the image": lambda: small_clusters.pod_spec(builders.from_claim("c")),
    "request in place of the name": lambda: builders.template(REQUEST),
    "status fields of a node": lambda: builders.node("n", allocatable={"cpu": "1"}),
    "phase of a pod": lambda: builders.pod("p", {}, phase="Running"),
    "image of a pod": lambda: builders.pod_spec(image="app:1"),
}


@pytest.mark.parametrize("case", MIX_UPS)
def test_a_builder_refuses_the_arguments_of_its_namesake(case):
    with pytest.raises(TypeError):
        MIX_UPS[case]()
