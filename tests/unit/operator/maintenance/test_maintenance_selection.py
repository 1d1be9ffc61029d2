"""Which published devices a DeviceMaintenance selects by name."""

import pytest

from dra_core.control.maintenance import Selector
from dra_core.wire import reduced
from dra_operator.cache.pools import StoredPool, StoredSlice
from dra_operator.maintenance.selection import Selectors
from dra_testing.objects import builders


@pytest.mark.parametrize(
    ("name", "expected"),
    [("fuse", ["fuse-share-1", "fuse-share-2"]), ("fuse-share-2", ["fuse-share-2"]), ("fus", [])],
)
def test_the_name_of_a_shared_device_selects_its_copies(name, expected):
    devices = [{"name": n} for n in ("fuse-share-1", "fuse-share-2", "fuse-2", "tun-share-1")]
    item = builders.resource_slice("n", *devices, driver="a.io", name="s")
    summary = reduced.resource_slice(item)
    stored = StoredPool(("a.io", "n"), (StoredSlice.of(summary, item["spec"]),))
    selection = Selectors([Selector(node="n", device=name)]).select({stored.id: stored})
    assert sorted(device.device for device in selection.devices) == expected
