"""leader_election: at most one leader, with different clocks, pauses and failures."""

from __future__ import annotations

import itertools
import random

import pytest
import structlog.testing

from dra_core.errors import ApiConflict, ApiForbidden, ApiUnavailable
from dra_service.kube.leader_election import LeaderElection, LeaseClient, LeaseRecord
from dra_service.process.metrics import MetricSet
from dra_testing.programs.metric_values import values


class Server(LeaseClient):
    """One Lease in memory, and the time."""

    def __init__(self) -> None:
        self.seconds = 0.0
        self.lease: LeaseRecord | None = None
        self.error: Exception | None = None
        self._versions = itertools.count(1)
        #: The seconds that a request takes, and the methods of all requests.
        self.delay = 0.0
        self.requests: list[str] = []
        self.loses_answers = False

    def read(self) -> LeaseRecord | None:
        self.requests.append("read")
        self.seconds += self.delay
        if self.error:
            raise self.error
        return self.lease

    def write(self, holder: str, last: LeaseRecord | None, seconds: int) -> LeaseRecord:
        self.requests.append("write")
        self.seconds += self.delay
        if self.error:
            raise self.error
        if (last.version if last else None) != (self.lease.version if self.lease else None):
            raise ApiConflict("409")
        version = str(next(self._versions))
        uid = last.uid if last else version
        self.lease = LeaseRecord(holder, f"{self.seconds}+{seconds}", version, uid=uid)
        if self.loses_answers:
            raise ApiUnavailable("no answer")
        return self.lease


class Instance:
    def __init__(self, server: Server, name: str, clock_offset: float) -> None:
        self.metrics = MetricSet("")
        leading = self.metrics.gauge("leading", "")
        self.changes = 0
        self.election = LeaderElection(
            server, name, leading, lambda: server.seconds + clock_offset, self._changed
        )

    def _changed(self) -> None:
        self.changes += 1

    @property
    def is_leader(self) -> bool:
        return self.election.is_leader


@pytest.fixture
def server() -> Server:
    return Server()


@pytest.fixture
def a(server: Server) -> Instance:
    return Instance(server, "a", 5000.0)


@pytest.fixture
def b(server: Server) -> Instance:
    return Instance(server, "b", -300.0)


def run(server: Server, seconds: float, *instances: Instance) -> None:
    end = server.seconds + seconds
    while server.seconds < end:
        for instance in instances:
            pause = instance.election.renew()
            assert pause == 2.0
        server.seconds += 2.0
        assert sum(instance.is_leader for instance in instances) <= 1


def restore_without_holder(server: Server) -> None:
    """Creates the Lease of the chart anew, as Helm or Argo CD does after a deletion."""
    version = str(next(server._versions))
    server.lease = LeaseRecord("", "", version, uid=version)


def test_the_first_instance_becomes_and_stays_the_leader(
    server: Server, a: Instance, b: Instance
) -> None:
    run(server, 120, a, b)
    assert [a.is_leader, b.is_leader] == [True, False]
    assert (a.changes, b.changes) == (1, 0)
    assert b.election.holder == "a"
    assert (values(a.metrics)["leading"], values(b.metrics)["leading"]) == (1.0, 0.0)


def test_a_suspended_leader_loses_leadership_before_another_one_gets_it(
    server: Server, a: Instance, b: Instance
) -> None:
    run(server, 20, a, b)
    leaders: list[str] = []
    for _ in range(40):
        b.election.renew()
        server.seconds += 0.5
        leaders.append("a" * a.is_leader + "b" * b.is_leader)
    spans = {who: leaders.count(who) * 0.5 for who in ("a", "", "b")}
    assert "".join(leaders) == "".join(sorted(leaders)), "first a, then b"
    assert spans["a"] <= 10.0
    assert 3.0 <= spans[""] <= 10.0
    assert spans["b"] > 0.0
    assert values(a.metrics)["leading"] == 0.0, "before its request has ended"
    a.election.renew()
    assert [a.is_leader, b.is_leader] == [False, True]


@pytest.mark.parametrize("error", [ApiUnavailable("no answer"), ApiForbidden("403")])
def test_without_the_server_there_is_no_leader(
    server: Server, a: Instance, b: Instance, error: Exception
) -> None:
    run(server, 20, a, b)
    server.error = error
    run(server, 60, a, b)
    assert (a.is_leader, b.is_leader) == (False, False)
    server.error = None
    run(server, 20, a, b)
    assert a.is_leader != b.is_leader


def test_a_released_lease_is_acquired_immediately(server: Server, a: Instance, b: Instance) -> None:
    run(server, 20, a, b)
    before = server.read()
    b.election.release()
    assert server.read() == before, "b does not hold it"
    a.election.release()
    assert not a.is_leader
    b.election.renew()
    assert b.is_leader
    a.election.release()
    assert b.election.holder == "b"


def test_of_two_concurrent_writes_one_succeeds(server: Server, a: Instance, b: Instance) -> None:
    seen = server.read()
    a.election.renew()
    with pytest.raises(ApiConflict):
        server.write("b", seen, 15)
    b.election.renew()
    assert (a.is_leader, b.is_leader) == (True, False)


def test_a_server_too_slow_for_the_lease_is_reported(server: Server, a: Instance) -> None:
    server.delay = 12.0
    with structlog.testing.capture_logs() as logs:
        a.election.renew()
    assert not a.is_leader
    assert [(log["event"], log["seconds"]) for log in logs] == [
        ("not acting as leader because updating the lease took too long", 12)
    ]


def test_a_renewal_is_one_request(server: Server, a: Instance) -> None:
    run(server, 6, a)
    assert server.requests == ["read", "write", "write", "write"]


@pytest.mark.parametrize("delay", [2.6, 3.4, 4.0, 4.9])
def test_a_new_leader_keeps_its_term_on_a_slow_server(server, a, delay) -> None:
    server.delay = delay
    terms = set()
    for _ in range(20):
        pause = a.election.renew()
        server.seconds += pause
        terms.add(a.election.term)
    assert terms == {1}


def test_a_loss_is_logged_even_if_the_same_renewal_wins_the_lease_back(server, a) -> None:
    a.election.renew()
    server.seconds += 11
    with structlog.testing.capture_logs() as logs:
        a.election.renew()
    assert [log["event"] for log in logs] == ["no longer leader", "became leader"]
    assert a.changes == 2


def test_the_leader_keeps_its_term_after_a_lost_answer(server, a, b) -> None:
    run(server, 20, a, b)
    server.loses_answers = True
    run(server, 2, a, b)
    server.loses_answers = False
    run(server, 30, a, b)
    assert a.election.term == 1


@pytest.mark.parametrize("seed", range(20))
def test_delays_lost_answers_and_deletions_never_give_two_leaders(server, a, b, seed) -> None:
    rng = random.Random(seed)
    run(server, 4, a, b)
    for _ in range(300):
        server.delay = rng.choice([0.0, 0.0, 1.0, 4.0])
        server.loses_answers = rng.random() < 0.2
        if rng.random() < 0.2:
            server.lease = None
        if server.lease is None and rng.random() < 0.1:
            restore_without_holder(server)
        rng.choice([a, b]).election.renew()
        assert not (a.is_leader and b.is_leader)
        server.seconds += rng.choice([0.0, 2.0])


def test_a_lease_keeps_the_labels_and_annotations_by_which_helm_owns_it() -> None:
    metadata = {"resourceVersion": "1", "labels": {"a": "b"}, "annotations": {"c": "d"}}

    class Api:
        def __init__(self):
            self.stored = {"metadata": metadata}

        def request(self, _method, _path, _query=None, body=None):
            self.stored = body or self.stored
            return self.stored

    api = Api()
    client = LeaseClient(api, "default", "lease")
    client.write("b", client.write("a", client.read(), 15), 15)
    assert metadata.items() <= api.stored["metadata"].items()


def test_a_deleted_lease_is_created_again_by_the_leader_after_one_round(server, a, b):
    """An uninstall deletes the Lease just before the pods are told to stop."""
    run(server, 20, a, b)
    server.lease = None
    run(server, 2, b, a)
    assert server.lease is None
    run(server, 2, b, a)
    assert server.lease.holder == "a"
    assert (a.is_leader, a.changes) == (True, 1)


def test_a_deleted_lease_of_a_suspended_leader_is_taken_once_it_has_expired(server, a, b):
    run(server, 20, a, b)
    server.lease = None
    run(server, 14, b)
    assert not b.is_leader
    run(server, 4, b)
    assert [a.is_leader, b.is_leader] == [False, True]


def test_a_lease_that_is_deleted_twice_between_two_reads_gives_one_leader(server, a, b):
    run(server, 20, a, b)
    server.lease = None
    b.election.renew()
    run(server, 20, a)
    server.lease = None
    b.election.renew()
    assert [a.is_leader, b.is_leader] == [True, False]


def test_a_lease_that_is_restored_without_a_holder_gives_one_leader(server, a, b):
    run(server, 20, a, b)
    restore_without_holder(server)
    b.election.renew()
    assert [a.is_leader, b.is_leader] == [True, False]
    run(server, 14, a, b)
    assert [a.is_leader, b.is_leader] == [False, True]


def test_the_lease_of_a_new_installation_is_acquired_immediately(server, a):
    restore_without_holder(server)
    a.election.renew()
    assert a.is_leader


def test_nobody_takes_over_before_the_expiry_that_the_leader_knows(server: Server) -> None:
    leader, other = Instance(server, "a", 0.0), Instance(server, "b", 500.0)
    leader.election.renew()
    expiry = leader.election.expiry
    while not other.is_leader:
        other.election.renew()
        server.seconds += 1
    assert expiry == 15 < server.seconds
    assert leader.election.expiry is None


def test_a_lease_that_is_won_back_begins_a_new_term(server: Server) -> None:
    election = Instance(server, "a", 0.0).election
    terms = []
    for pause in (2, 2, 11, 2):
        election.renew()
        server.seconds += pause
        terms.append(election.term)
    assert terms == [1, 1, None, 2]


@pytest.mark.parametrize("error", [None, ApiUnavailable("down")])
def test_a_release_leaves_the_lease_of_a_successor_and_never_fails(server: Server, error) -> None:
    instance = Instance(server, "a", 0.0)
    instance.election.renew()
    taken = server.write("b", server.lease, 15)
    server.error = error
    instance.election.release()
    assert (server.lease, instance.is_leader) == (taken, False)
