"""A drain with random crashes, API errors, outdated caches, budgets, and pods that come and go.

No more pods terminate than ``maxTerminating``, none is evicted from a device without a taint, the
deadline is kept, each drain ends, and no rule is left after it. The device of a removed item loses
its rules, and no further pod.
"""

from __future__ import annotations

import itertools

import pytest
from hypothesis import Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule

from dra_operator.process.resources import CLAIMS, MAINTENANCES, PODS, RULES, SLICES
from dra_service.process.retries import BACKOFF
from dra_testing.operator.drain_simulation import NAMED, Operator, Server
from dra_testing.plugins.soak import FACTOR, cases

pytestmark = pytest.mark.slow


class Machine(RuleBasedStateMachine):
    started = False

    @initialize(limit=st.integers(3, 4), deadline=st.integers(0, 80), allowed=st.integers(0, 20))
    def begin(self, limit: int, deadline: int, allowed: int) -> None:
        self.server = Server(limit, deadline)
        self.server.allowed = allowed
        for pods in (3, 1, 2, 1, 1, 1):
            self.server.add_device(pods, 0)
        self.operator = Operator(self.server)
        self.run(2, watching=True)
        self.started = True

    @rule()
    def restart(self) -> None:
        self.operator.restart()

    @rule(plural=st.sampled_from([PODS, CLAIMS, RULES, SLICES, MAINTENANCES]))
    def watch_one(self, plural: str) -> None:
        """The other watches are broken."""
        self.operator.sync(plural)

    @rule(seconds=st.integers(1, 6), watching=st.booleans())
    def run(self, seconds: int, watching: bool) -> None:
        server = self.server
        healthy = watching and not server.faults
        self.operator.run(seconds, watching=watching)
        has_retried = server.seconds >= server.failed_at + BACKOFF.maximum
        if healthy and has_retried and server.maintenance:
            late = server.drained_pods() if server.now() >= server.deadline else ()
            overdue = {p.claims[0].name for p in late if p.created and p.created < server.deadline}
            assert server.tainted("NoSchedule") == set(server.devices) - server.returned
            assert server.tainted("NoExecute") == overdue
            if server.maintenance.status["phase"] == "Done" and seconds >= 4:
                assert not server.drained_pods()

    @rule(
        after=st.integers(0, 12),
        fault=st.sampled_from(["refused", "no answer", "crash", "budget used by others"]),
    )
    def fail(self, after: int, fault: str) -> None:
        self.server.faults += [*itertools.repeat("", after), fault]

    @rule(allowed=st.sampled_from([0, 1, 2, 3, 20]))
    def change_budget(self, allowed: int) -> None:
        self.server.allowed = allowed

    @rule(pods=st.integers(1, 3), priority=st.integers(-1, 1))
    def add_device(self, pods: int, priority: int) -> None:
        self.server.add_device(pods, priority)

    @rule(name=st.sampled_from(NAMED))
    def remove_item(self, name: str) -> None:
        if name not in self.server.returned:
            self.server.remove_item(name)

    @rule(count=st.integers(1, 3), evicted=st.booleans())
    def end_pods(self, count: int, evicted: bool) -> None:
        pods = [pod for pod in self.server.pods.values() if pod.deleting == evicted]
        self.server.remove_pods(pods[:count])

    def teardown(self) -> None:
        if not self.started:
            return
        server = self.server
        server.faults, server.allowed = [], 1000
        for _ in range(len(server.claims) + 30):
            self.end_pods(1000, evicted=True)
            self.run(1, watching=True)
        assert server.maintenance
        assert (server.maintenance.status["phase"], server.drained_pods()) == ("Done", [])
        # The garbage collector deletes the rules, and the operator misses the watch event.
        server.data, server.rules = None, {}
        self.run(3, watching=True)
        assert not server.rules


TestMachine = pytest.mark.soak(Machine.TestCase)
TestMachine.settings = settings(
    max_examples=cases(20, 60),
    stateful_step_count=30,
    deadline=None,
    database=None,
    derandomize=FACTOR == 1,
    phases=(Phase.generate,),  # shrinking takes minutes
)
