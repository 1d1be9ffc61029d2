"""Which devices stay out when an item is removed from a DeviceMaintenance."""

from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from dra_core.control.maintenance import Maintenance, Selector
from dra_core.model.taints import Effect
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import Store
from dra_operator.maintenance.observed import observe
from dra_operator.maintenance.selection import Selectors
from dra_operator.process.resources import RULES, SLICES
from dra_testing.objects.builders import resource_slice

NOW = datetime(2026, 1, 1, tzinfo=UTC)
ITEMS = {
    "name": lambda name: Selector(device=name),
    "node": lambda name: Selector(node=f"node-{name}"),
    "card": lambda name: Selector(uuid=f"GPU-{name}"),
    "expression": lambda name: Selector(expression=f"device.attributes['a.io'].mark == '{name}'"),
}


def publish(store, mark=""):
    for name in "ab":
        attributes = {"uuid": {"string": f"GPU-{name}"}, "mark": {"string": mark or name}}
        data = resource_slice(
            f"node-{name}", {"name": name, "attributes": attributes}, driver="a.io"
        )
        data["metadata"]["uid"] = name
        data["spec"]["pool"]["name"] = f"pool-{name}"
        store.handle(SLICES, None, data)


def observed(store, items, earlier):
    maintenance = Maintenance("m", "uid", 1, "1", tuple(items), 1, None, False, {})
    return observe(maintenance, Selectors(items), earlier, store, NOW)


def still_out(removed, kept, slices, *, annotated, restarted):
    """The removed item is for device a, and the other for b."""
    store = Store(ClusterCache(lambda: NOW), Mock())
    publish(store)
    items = [ITEMS[removed]("a"), ITEMS[kept]("b")]
    seen = observed(store, items, {})
    assert len(seen.devices) == 2
    for device in seen.devices:
        reasons = seen.reasons[device] if annotated else ()
        rule = seen.maintenance.rule(device, Effect.NO_SCHEDULE, reasons)
        rule["metadata"]["uid"] = str(device)
        store.handle(RULES, None, {"apiVersion": "resource.k8s.io/v1", **rule})
    if slices == "changed":
        publish(store, "new")
    elif slices == "gone":
        store.remove(SLICES, {"a", "b"})
    after = observed(store, items[1:], {} if restarted else seen.reasons)
    return sorted(device.device for device in after.devices)


@pytest.mark.parametrize("slices", ["same", "changed", "gone"])
@pytest.mark.parametrize("kept", ITEMS)
@pytest.mark.parametrize("removed", ITEMS)
def test_only_the_device_of_the_removed_item_returns(removed, kept, slices):
    assert still_out(removed, kept, slices, annotated=True, restarted=True) == ["b"]
    assert still_out(removed, kept, slices, annotated=False, restarted=False) == ["b"]


@pytest.mark.parametrize(
    ("kept", "slices", "expected"),
    [
        ("name", "gone", ["b"]),
        ("node", "same", ["b"]),
        ("card", "same", ["b"]),
        ("card", "gone", ["a", "b"]),
        ("expression", "changed", ["a", "b"]),
    ],
)
def test_a_rule_of_unknown_origin_stays_if_an_item_could_have_made_it(kept, slices, expected):
    assert still_out("name", kept, slices, annotated=False, restarted=True) == expected
