"""Attaching with random restarts, API errors, fabric faults, late events, deletions and timeouts.

No device stays attached without a claim, no claim waits forever, conditions of others are kept, and
only attached devices are ready. A device is detached between two exclusive claims, unless a monitor
keeps it attached.
"""

from __future__ import annotations

import logging
from datetime import datetime

import pytest
import structlog
from hypothesis import Phase, event, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from dra_core.model.devices import DeviceId
from dra_core.model.objects import Condition
from dra_operator.attaching.interfaces import Limits
from dra_testing.operator.attaching_simulation import (
    EXTERNAL,
    FAILED,
    READY,
    T0,
    Item,
    SimulationHarness,
    device,
    result,
)
from dra_testing.plugins.soak import FACTOR, cases

pytestmark = pytest.mark.slow

NAMES, DEVICES, NODES = ("a", "b", "c"), ("gpu-0", "gpu-1", "gpu-2"), ("node-1", "node-2")
OTHERS = (EXTERNAL, "example.com/other")
DEADLINE, SCHEDULER = 540.0, 600.0
#: Lasting faults must be rare enough for some attachments to succeed.
_RARELY = st.sampled_from([False, False, False, True])
Conditions = dict[tuple[str, DeviceId, str], Condition]


class Machine(RuleBasedStateMachine):
    """A simulation in which anything can happen."""

    def __init__(self) -> None:
        super().__init__()
        # Logging thousands of tracebacks would take most of the time.
        quiet = structlog.make_filtering_bound_logger(logging.CRITICAL)
        self.log_config = structlog.get_config()
        structlog.configure(wrapper_class=quiet)
        self.harness = SimulationHarness(Limits(deadline=DEADLINE))
        self.server = self.harness.server
        self.others: Conditions = {}
        self.violations: list[str] = []
        self.ready = self.steps = 0
        self.has_lost = False
        #: The UIDs of claims that became ready without the operator learning of it.
        self.unanswered: set[str] = set()
        #: The exclusive claim that was last ready on each attachment, which is kept for its id().
        self.tenants: dict[int, tuple[str, Item]] = {}
        #: The UIDs of claims, each with a device that a monitor had when it was allocated.
        self.monitored: set[tuple[str, DeviceId]] = set()

    @initialize(latency=st.sampled_from([0.0, 3.0, 3.0, 50.0, 700.0]), rules=st.booleans())
    def begin(self, latency: float, rules: bool) -> None:
        self.harness.fabric.latency = latency
        self.server.rules_served = rules
        self.server.after_apply = self._check_write
        self.harness.fabric.on_removal = self._check_removal
        self.server.allocate(NAMES[0], result(DEVICES[0], EXTERNAL), node=NODES[0])
        self.harness.run(5.0)

    def _check_write(self, uid: str, where: DeviceId, statuses: dict[str, str]) -> None:
        """Raises nothing: the operator would handle that as an error of the fabric."""
        if set(statuses) & set(OTHERS):
            self.violations.append(f"wrote {statuses}")
        if statuses.get(READY) == "True":
            self.ready += 1
            if self.server.lost_responses:
                self.unanswered.add(uid)
            node = self.server.claims[uid].claim.node
            if [at for _, at in self.harness.fabric.attached(where)] != [node]:
                self.violations.append(f"ready without being attached: {uid} {where}")
            late = self.harness.clock.now() - self._allocated_at(uid)
            if late.total_seconds() >= DEADLINE:
                self.violations.append(f"ready after {late}")
            self._check_handover(uid, where)

    def _check_handover(self, uid: str, where: DeviceId) -> None:
        if self.server.claims[uid].claim.results[0].admin_access:
            return
        for item in self.harness.fabric.items:
            if item.device != where:
                continue
            last, _ = self.tenants.get(id(item), (uid, item))
            if last != uid and (uid, where) not in self.monitored:
                self.violations.append(f"no detach between {last} and {uid}: {item}")
            self.tenants[id(item)] = uid, item

    def _allocate(self, name: str, *results, node: str) -> None:
        uid = self.server.allocate(name, *results, node=node)
        self.monitored = {pair for pair in self.monitored if pair[0] != uid}
        for stored in self.server.claims.values():
            if stored.claim.node == node:
                self.monitored |= {
                    (uid, r.device_id) for r in stored.claim.results if r.admin_access
                }

    def _check_removal(self, item) -> None:
        """A late call of an earlier claim may leave a second attachment, which has to go."""
        if any(
            it.device == item.device and it.node == item.node for it in self.harness.fabric.items
        ):
            return
        for uid, stored in self.server.claims.items():
            is_ready = self.server.status(uid, item.device, READY) == "True"
            is_known = uid not in self.unanswered
            if is_ready and is_known and stored.claim.node == item.node and not self.has_lost:
                self.violations.append(f"detached under {uid}: {item}")

    def _allocated_at(self, uid: str) -> datetime:
        found = self.server.claims[uid].claim.allocated_at
        assert found is not None
        return found

    # -- scheduler, users, claim controller

    def _allocated(self) -> dict[str, str]:
        """UIDs by name."""
        stored = self.server.claims.values()
        return {s.claim.name: s.claim.uid for s in stored if s.claim.results}

    def _free(self) -> list[str]:
        results = [r for s in self.server.claims.values() for r in s.claim.results]
        used = {r.device for r in results if not r.admin_access}
        tainted = {taint.device.device for taint in self.server.rules.values()}
        return [name for name in DEVICES if name not in used and name not in tainted]

    @precondition(lambda self: self._free() and len(self._allocated()) < len(NAMES))
    @rule(data=st.data(), node=st.sampled_from(NODES), confirmed=st.booleans())
    def allocate(self, data: st.DataObject, node: str, confirmed: bool) -> None:
        name = data.draw(st.sampled_from([n for n in NAMES if n not in self._allocated()]))
        free = self._free()
        count = data.draw(st.integers(1, len(free)))
        more = (EXTERNAL,) if confirmed else ()
        self._allocate(name, *(result(d, *more) for d in free[:count]), node=node)
        self.harness.run(data.draw(st.sampled_from([0.0, 0.5, 5.0, 60.0])))

    @precondition(lambda self: 0 < len(self._allocated()) < len(NAMES))
    @rule(data=st.data(), elsewhere=_RARELY)
    def allocate_to_a_monitor(self, data: st.DataObject, elsewhere: bool) -> None:
        name = data.draw(st.sampled_from([n for n in NAMES if n not in self._allocated()]))
        first = self.server.claims[min(self._allocated().values())].claim
        node = NODES[first.node == NODES[0]] if elsewhere else first.node
        self._allocate(name, *(result(r.device, admin=True) for r in first.results), node=node)
        self.harness.run(data.draw(st.sampled_from([0.0, 5.0, 60.0])))

    @precondition(lambda self: 0 < len(self._allocated()) < len(NAMES))
    @rule(data=st.data(), seconds=st.sampled_from([0.0, 5.0, 60.0]))
    def the_next_claim_is_seen_before_the_last_ends(self, data: st.DataObject, seconds: float):
        name = data.draw(st.sampled_from([n for n in NAMES if n not in self._allocated()]))
        uid = data.draw(st.sampled_from(sorted(self._allocated().values())))
        last = self.server.claims[uid].claim
        self.harness.delayed.add(uid)
        self._deallocate(uid)
        self._allocate(name, *last.results, node=last.node)
        self.harness.run(seconds)
        self.harness.delayed.discard(uid)

    @precondition(lambda self: self._allocated())
    @rule(data=st.data())
    def deallocate(self, data: st.DataObject) -> None:
        self._deallocate(data.draw(st.sampled_from(sorted(self._allocated().values()))))

    @precondition(lambda self: self.server.claims)
    @rule(data=st.data())
    def delete(self, data: st.DataObject) -> None:
        uid = data.draw(st.sampled_from(sorted(self.server.claims)))
        self._forget_others(uid)
        self.server.delete_claim(uid)

    @rule()
    def scheduler_deallocates(self) -> None:
        """After a failure or its timeout."""
        for uid in self._allocated().values():
            claim = self.server.claims[uid].claim
            waited = (self.harness.clock.now() - (claim.allocated_at or T0)).total_seconds()
            statuses = [self.server.status(uid, device(r.device), FAILED) for r in claim.results]
            if "True" in statuses or (waited > SCHEDULER and not self._ready(uid)):
                self._deallocate(uid)

    def _deallocate(self, uid: str) -> None:
        self._forget_others(uid)
        self.server.deallocate(uid)

    def _forget_others(self, uid: str) -> None:
        self.others = {key: c for key, c in self.others.items() if key[0] != uid}

    @precondition(lambda self: self._allocated())
    @rule(data=st.data(), kind=st.sampled_from(OTHERS), status=st.sampled_from(["True", "False"]))
    def another_manager_sets_a_condition(self, data: st.DataObject, kind: str, status: str) -> None:
        uid = data.draw(st.sampled_from(sorted(self._allocated().values())))
        where = device(self.server.claims[uid].claim.results[0].device)
        self.server.set(uid, where, kind, status)
        self.others[uid, where, kind] = self.server.claims[uid].conditions[where, None, kind][0]

    @precondition(lambda self: self._allocated())
    @rule(data=st.data())
    def another_manager_sets_our_condition(self, data: st.DataObject) -> None:
        uid = data.draw(st.sampled_from(sorted(self._allocated().values())))
        where = device(self.server.claims[uid].claim.results[0].device)
        if not self.server.status(uid, where, READY):
            self.server.set(uid, where, READY, "Unknown")
            found = self.server.claims[uid].conditions[where, None, READY][0]
            self.others[uid, where, READY] = found

    # -- faults

    @precondition(lambda self: self.server.claims)
    @rule(data=st.data())
    def events_are_delayed(self, data: st.DataObject) -> None:
        """Those of all other claims arrive, also if they were delayed before."""
        self.harness.delayed = data.draw(st.sets(st.sampled_from(sorted(self.server.claims))))

    @rule(down=_RARELY)
    def api_server(self, down: bool) -> None:
        self.server.down = down

    @rule(count=st.integers(1, 3))
    def responses_are_lost(self, count: int) -> None:
        self.server.lost_responses = count

    @rule(faults=st.lists(st.sampled_from(["lose", "late", "twice", "crash", "fail"]), max_size=4))
    def fabric_misbehaves(self, faults: list[str]) -> None:
        self.harness.fabric.faults.extend(faults)

    @rule(name=st.sampled_from(DEVICES), broken=_RARELY)
    def device_breaks(self, name: str, broken: bool) -> None:
        change = self.harness.fabric.broken.add if broken else self.harness.fabric.broken.discard
        change(device(name))

    @rule(unverified=_RARELY)
    def verification(self, unverified: bool) -> None:
        self.harness.fabric.unverified = unverified

    @rule()
    def attachment_is_lost(self) -> None:
        if self.harness.fabric.items:
            self.harness.fabric.items.pop()
            self.has_lost = True

    @rule()
    def operator_restarts(self) -> None:
        self.harness.restart()

    @precondition(lambda self: self._allocated())
    @rule(data=st.data(), deleted=st.booleans())
    def claim_is_released_while_the_operator_is_down(
        self, data: st.DataObject, deleted: bool
    ) -> None:
        uid = data.draw(st.sampled_from(sorted(self._allocated().values())))
        self._forget_others(uid)
        if deleted:
            self.server.delete_claim(uid)
        else:
            self.server.deallocate(uid)
        self.harness.restart()

    @rule()
    def work_is_submitted(self) -> None:
        """A restart interrupts it."""
        self.harness.deliver()
        self.harness.controller.run_due()

    @precondition(lambda self: self._allocated())
    @rule(data=st.data(), at=st.sampled_from(["verify", "report", "attach"]))
    def claim_changes_during_a_call(self, data: st.DataObject, at: str) -> None:
        """The operator has not received the event yet."""
        uid = data.draw(st.sampled_from(sorted(self._allocated().values())))
        what = data.draw(st.sampled_from(["deallocate", "delete", "move", "nothing"]))
        harness, claim = self.harness, self.server.claims[uid].claim

        def change() -> None:
            self._reset_hooks()
            if not harness.server.claims.get(uid) or not harness.server.claims[uid].claim.results:
                return
            if what == "nothing":
                harness.server.touch(uid)
                return
            self._forget_others(uid)
            if what == "delete":
                harness.server.delete_claim(uid)
                return
            harness.server.deallocate(uid)
            if what == "move":
                node = NODES[claim.node == NODES[0]]
                self._allocate(claim.name, *claim.results, node=node)

        if at == "verify":
            harness.fabric.while_verifying = change
        elif at == "report":
            harness.server.before_apply = change
        else:
            harness.fabric.while_attaching = change

    def _reset_hooks(self) -> None:
        self.harness.fabric.while_verifying = self.harness.fabric.while_attaching = _no_change
        self.server.before_apply = _no_change

    @rule(other_leads=_RARELY)
    def leadership(self, other_leads: bool) -> None:
        self.harness.leading = not other_leads

    @rule(seconds=st.sampled_from([0.0, 1.0, 5.0, 30.0, 100.0, 550.0]))
    def time_passes(self, seconds: float) -> None:
        self.harness.run(seconds)

    @invariant()
    def claims_are_allocated_and_time_passes(self) -> None:
        """Some histories would otherwise lack these two."""
        self.steps += 1
        free = [n for n in NAMES if n not in self._allocated()]
        if self.steps % 4 == 0 and len(free) == len(NAMES) and self._free():
            self._allocate(free[0], result(self._free()[0]), node=NODES[0])
        if self.steps % 3 == 0:
            self.harness.run(2.0)

    # -- invariants

    @invariant()
    def no_write_was_wrong(self) -> None:
        assert self.violations == []

    @invariant()
    def no_device_is_ready_and_failed(self) -> None:
        for uid, stored in self.server.claims.items():
            for where in {key[0] for key in stored.conditions}:
                statuses = [self.server.status(uid, where, kind) for kind in (READY, FAILED)]
                assert statuses != ["True", "True"]

    @invariant()
    def conditions_of_others_are_kept(self) -> None:
        for (uid, where, kind), condition in self.others.items():
            found = self.server.claims[uid].conditions[where, None, kind]
            assert found == (condition, "agent")

    def _ready(self, uid: str) -> bool:
        claim = self.server.claims[uid].claim
        return all(
            self.server.status(uid, device(r.device), READY) == "True" for r in claim.results
        )

    def teardown(self) -> None:
        """Once all faults are gone, the operator reaches the desired state."""
        try:
            self._check_final_state()
        finally:
            structlog.configure(**self.log_config)

    def _check_final_state(self) -> None:
        event(f"ready: {min(self.ready, 5)}")
        harness = self.harness
        harness.server.down, harness.server.lost_responses, harness.leading = False, 0, True
        harness.delayed.clear()
        harness.fabric.faults.clear()
        harness.fabric.broken.clear()
        harness.fabric.unverified = False
        self._reset_hooks()
        harness.run(SCHEDULER + 200.0)
        wanted = {
            (uid, device(r.device), s.claim.node)
            for uid, s in harness.server.claims.items()
            for r in s.claim.results
        }
        ready = {key for key in wanted if harness.server.status(key[0], key[1], READY) == "True"}
        failed = {key for key in wanted if harness.server.status(key[0], key[1], FAILED) == "True"}
        attached = [(i.device, i.node) for i in harness.fabric.items]
        needed = {(where, node) for _, where, node in ready}
        if self.has_lost:  # a claim that waited on another node may have got the device meanwhile
            taken = {where for where, _ in attached}
            needed = {place for place in needed if place in attached or place[0] not in taken}
        assert wanted == ready | failed, "a claim waits forever"
        assert sorted(attached) == sorted(needed), "attached and ready devices differ"
        assert not harness.server.rules, "a taint was not deleted"


def _no_change() -> None: ...


TestMachine = pytest.mark.soak(Machine.TestCase)
TestMachine.settings = settings(
    max_examples=cases(30, 100),
    stateful_step_count=40,
    deadline=None,
    database=None,
    derandomize=FACTOR == 1,
    # Shrinking takes minutes.
    phases=tuple(Phase) if FACTOR > 1 else (Phase.generate,),
    report_multiple_bugs=FACTOR > 1,
    print_blob=True,
)
