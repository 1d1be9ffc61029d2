"""Which read of the API server confirms that devices are drained, and how many reads it takes."""

from datetime import UTC, datetime

import pytest

from dra_core.errors import ApiBusy, ApiExpired
from dra_core.model.devices import DeviceId
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.confirmations import Confirmations, Drained
from dra_operator.cache.store import Store
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS, RULES
from dra_testing.repair.repair_simulation import DRIVER, V1, workload

WHOLE_READ = [(CLAIMS, ""), (CLAIMS, "next"), (RULES, "")]


class Server:
    """Its claims are on the second page."""

    def __init__(self):
        self.seconds = 0
        self.claims = []
        self.requests = []
        self.errors = []
        store = Store(ClusterCache(lambda: datetime.now(UTC)), Metrics())
        self.confirmations = Confirmations(self.read_page, store, self, lambda _: None)

    def monotonic(self):
        return self.seconds

    def read_page(self, plural, token):
        self.seconds += 0.125
        self.requests.append((plural, token))
        if token and self.errors:
            raise self.errors.pop()
        more = "next" if plural == CLAIMS and not token else ""
        return {
            "apiVersion": V1,
            "metadata": {"continue": more},
            "items": self.claims if token else [],
        }

    def allocate(self, device, **result):
        claim = workload("c", "node", device, unhealthy=False)[CLAIMS, "c"]
        claim["status"]["allocation"]["devices"]["results"][0] |= result
        self.claims.append(claim)

    def doubt(self, device):
        devices = frozenset({DeviceId(DRIVER, "node", device)})
        return self.confirmations.doubt(Drained(devices, frozenset()))


@pytest.fixture
def server():
    return Server()


def test_those_who_ask_together_share_the_next_read(server):
    devices = [f"gpu-{number}" for number in range(100)]
    assert server.doubt("first") is None
    assert all(server.doubt(device).is_brief for device in devices)
    server.seconds += 1
    assert not any(map(server.doubt, devices))
    assert server.requests == 2 * WHOLE_READ


def test_a_read_from_before_the_question_confirms_nothing(server):
    assert server.doubt("gpu-0") is None
    server.allocate("gpu-0")
    server.seconds += server.doubt("gpu-0").seconds
    assert "claim default/c has" in server.doubt("gpu-0").message


def test_admin_access_does_not_count(server):
    server.allocate("gpu-0", adminAccess=True)
    assert server.doubt("gpu-0") is None


@pytest.mark.parametrize(
    ("error", "seconds", "rest"),
    [(ApiBusy("busy", 5), 5, WHOLE_READ[1:]), (ApiExpired("expired"), 1, WHOLE_READ)],
)
def test_only_the_failed_page_is_read_again_unless_the_list_has_expired(
    server, error, seconds, rest
):
    server.errors.append(error)
    assert server.doubt("gpu-0").seconds == seconds
    server.requests.clear()
    assert str(error) in server.doubt("gpu-0").message
    server.seconds += seconds
    assert server.doubt("gpu-0") is None
    assert server.requests == rest


def test_reads_become_rare_while_the_server_contradicts_the_store(server):
    server.allocate("gpu-0")
    for _ in range(60):
        server.seconds += 1
        assert server.doubt("gpu-0")
    assert len(server.requests) <= 10 * len(WHOLE_READ)
