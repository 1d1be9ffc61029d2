"""A drain of a card, while its pool has slices of two generations."""

from datetime import UTC, datetime

import pytest

from dra_core.control.maintenance import Selector
from dra_core.model.devices import DeviceId
from dra_core.wire import reduced
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.pools import StoredSlice
from dra_operator.maintenance.selection import Selectors
from dra_testing.objects import builders
from dra_testing.objects.builders import GPU

DRAINED = "GPU-6f1c2d3e-aaaa-bbbb-cccc-0123456789ab"
OTHER = "GPU-00000000-aaaa-bbbb-cccc-0123456789ab"
IN_USE = DeviceId(GPU, "n", "part-1")


def slice_of(index, generation, card):
    item = builders.resource_slice("n", builders.device(f"part-{index}", {"parentUUID": card}))
    item["metadata"] = {"name": f"s{index}", "uid": f"s{index}"}
    item["spec"]["pool"] |= {"generation": generation, "resourceSliceCount": 2}
    return StoredSlice.of(reduced.resource_slice(item), item["spec"])


@pytest.mark.parametrize(("card", "holds_up"), [(DRAINED, True), (OTHER, False)])
def test_a_device_that_only_an_older_slice_lists_is_judged_by_it(card, holds_up):
    cache = ClusterCache(lambda: datetime.now(UTC))
    cache.update(slice_of(0, 2, DRAINED))
    cache.update(slice_of(1, 1, card))
    selectors = Selectors([Selector(GPU, node="n", uuid=DRAINED)])
    selection = selectors.select(selectors.pools(cache))
    assert bool(selection.unpublished({IN_USE})) is holds_up
