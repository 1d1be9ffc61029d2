"""Which published devices a DeviceMaintenance selects by name."""

import pytest

from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control.maintenance import Selector
from dra_operator.maintenance.selection import Selection


@pytest.mark.parametrize(
    ("name", "expected"),
    [("fuse", ["fuse-share-1", "fuse-share-2"]), ("fuse-share-2", ["fuse-share-2"]), ("fus", [])],
)
def test_the_name_of_a_shared_device_selects_its_copies(name, expected):
    devices = [{"name": n} for n in ("fuse-share-1", "fuse-share-2", "fuse-2", "tun-share-1")]
    pool = {"name": "n", "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": "a.io", "nodeName": "n", "pool": pool, "devices": devices}
    header = {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice"}
    cluster = ClusterSnapshot(whole=True)
    cluster.add([{**header, "metadata": {"name": "s"}, "spec": spec}])
    selection = Selection([Selector(node="n", device=name)])
    (published,) = cluster.devices.pools()
    selection.update("uid", published.devices)
    assert sorted(device.device for device in selection.devices) == expected
