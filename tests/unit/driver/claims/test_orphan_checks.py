"""The checks for orphaned claims read only a few claims at a time."""

from types import SimpleNamespace
from unittest.mock import Mock

from dra_core.model.claims import ClaimReference
from dra_driver.claims.claim_reads import End
from dra_driver.claims.orphans import OrphanPolicy, Orphans
from dra_driver.process.metrics import Metrics

CLAIMS = [ClaimReference("default", f"c{number}", f"u{number}") for number in range(30)]


def rounds(count, *, orphan="", blocking=()):
    """Returns the UIDs that each check reads, and the claims that are reported."""
    read, reported = [], []

    def pop_blocking_claims():
        read.append([])
        if len(read) == count:
            orphans.stop()
        return blocking if len(read) == 1 else ()

    def end_of(claim, _checkpoint):
        read[-1].append(claim.uid)
        return End.ENDED if claim.uid == orphan else End.NOT_ENDED

    prepared = Mock(claims=list, unconfirmed=list, without_checkpoint=lambda: CLAIMS)
    prepared.pop_blocking_claims = pop_blocking_claims
    prepared.report_orphan = lambda claim, **_: reported.append(claim.uid)
    reads = SimpleNamespace(end_of=end_of, poll=list)
    policy = OrphanPolicy(0.001, unprepare=False)
    orphans = Orphans(Mock(), reads, prepared, policy, Metrics())
    orphans.run()
    return read, reported


def test_each_claim_has_its_turn():
    read, _ = rounds(10)
    assert {len(uids) for uids in read} == {3}
    assert sorted(uid for uids in read for uid in uids) == sorted(claim.uid for claim in CLAIMS)


def test_a_claim_that_is_in_the_way_does_not_wait_for_its_turn():
    assert rounds(2, orphan="u29")[1] == []
    assert rounds(2, orphan="u29", blocking={"u29"})[1] == ["u29"]
