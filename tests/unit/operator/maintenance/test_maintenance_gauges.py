"""Which DeviceMaintenances the operator exports as unfinished drains."""

from datetime import UTC, datetime, timedelta

import pytest

from dra_core.control.maintenance import POLICY_LABEL
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import Store
from dra_operator.maintenance.gauges import SERIES_MAX, MaintenanceGauges
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import MAINTENANCES
from dra_testing.programs.metric_values import values

NOW = datetime(2026, 1, 2, tzinfo=UTC)
PAST, FUTURE = "2026-01-01T12:00:00Z", "2026-01-03T00:00:00Z"


class Replica:
    def __init__(self):
        self.metrics = Metrics()
        self.store = Store(ClusterCache(lambda: NOW), self.metrics)
        self.gauges = MaintenanceGauges(self.store, self.metrics)

    def put(self, name, phase="Draining", metadata=None, **spec):
        known = {"name": name, "uid": name, "generation": 1, "resourceVersion": "1"}
        data = {
            "metadata": {**known, "creationTimestamp": "2026-01-01T00:00:00Z", **(metadata or {})},
            "spec": {"devices": [{"pool": "p"}], "maxTerminating": 1, "dryRun": False, **spec},
            "status": {"phase": phase} if phase else {},
        }
        self.store.handle(MAINTENANCES, "MODIFIED", data)

    def unfinished(self, now=NOW):
        self.gauges.report(now)
        return {key.split("/")[1] for key in values(self.metrics) if key.startswith("drain_")}


@pytest.mark.parametrize("phase", [None, "Pending", "Draining", "Cordoned", "Refused"])
def test_only_drains_that_should_evict_now_count(phase):
    replica = Replica()
    replica.put("drain", phase)
    replica.put("with-deadline", phase, deadline=FUTURE)
    replica.put("overdue", phase, evict=False, deadline=PAST)
    replica.put("waiting", phase, evict=False, deadline=FUTURE)
    replica.put("cordon", phase, evict=False)
    replica.put("dry-run", phase, dryRun=True, deadline=PAST)
    replica.put("repair", phase, {"labels": {POLICY_LABEL: "gpus"}}, deadline=PAST)
    replica.put("deleted", phase, {"deletionTimestamp": PAST})
    due = {"drain", "with-deadline", "overdue"}
    assert replica.unfinished() == due
    assert replica.unfinished(NOW + timedelta(days=1)) == due | {"waiting"}
    assert values(replica.metrics)[f"maintenances/{phase or 'Pending'}"] == 7


def test_a_series_ends_with_its_drain_or_its_object():
    replica = Replica()
    replica.put("a")
    replica.put("b")
    assert replica.unfinished() == {"a", "b"}
    replica.put("a", "Done")
    replica.store.remove(MAINTENANCES, ["b"])
    assert replica.unfinished() == set()


def test_a_flood_of_new_drains_does_not_displace_an_old_one():
    replica = Replica()
    for number in range(SERIES_MAX + 10):
        replica.put(f"new-{number}", metadata={"creationTimestamp": PAST})
    replica.put("old")
    assert len(replica.unfinished()) == SERIES_MAX
    assert "old" in replica.unfinished()


def test_an_unreadable_maintenance_hides_no_other():
    replica = Replica()
    replica.put("damaged", deadline="soon")
    replica.put("drain")
    assert replica.unfinished() == {"drain"}
