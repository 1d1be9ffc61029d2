"""The operator can run from its own image, which has a user's attacher."""

import pytest
import yaml

from testcluster import helm
from testcluster.errors import ClusterError

pytestmark = pytest.mark.go

SHARED = "example.com/dragoman@sha256:" + "0" * 64


def images(*flags):
    repository, _, digest = SHARED.partition("@")
    values = {"image": {"repository": repository, "digest": digest}}
    text = helm.run(
        None, "template", "dragoman", helm.CHART, helm.BUILT_IN_SETS, *flags, values=values
    )
    return {
        item["kind"]: item["spec"]["template"]["spec"]["containers"][0]["image"]
        for item in yaml.safe_load_all(text)
        if item and item["kind"] in ("Deployment", "DaemonSet")
    }


# With --reuse-values from an earlier release, the key is missing, as it is after null.
@pytest.mark.parametrize("flags", [[], ["--set=operator.image=null"]], ids=["default", "missing"])
def test_both_programs_share_an_image_by_default(flags):
    assert images(*flags) == {"Deployment": SHARED, "DaemonSet": SHARED}


def test_the_image_of_the_operator_leaves_the_driver_alone():
    own = "example.com/my-attacher:1.10"
    assert images(f"--set=operator.image={own}") == {"Deployment": own, "DaemonSet": SHARED}


def test_the_image_must_be_a_whole_reference():
    with pytest.raises(ClusterError, match=r"operator.image"):
        images("--set=operator.image.tag=1")
