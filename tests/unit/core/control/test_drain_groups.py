"""A drain groups the pods that share claims."""

from dra_core.control.maintenance import groups
from dra_core.model.reduced import ClaimInUse, Pod, PodClaim
from dra_testing.programs import work


def claim(name):
    return ClaimInUse("team", name, f"claim-{name}")


def pod(name, claims=()):
    return Pod("team", name, f"pod-{name}", tuple(PodClaim(item.name) for item in claims))


def test_a_claim_joins_the_groups_of_its_pods():
    a, b, c, d = map(claim, "abcd")
    p, q, r, s = map(pod, "pqrs")

    found = groups([(a, [p, q]), (b, [r]), (d, [s]), (c, [r, q, p])])

    assert [(group.claims, group.pods) for group in found] == [((a, b, c), (p, q, r)), ((d,), (s,))]


def test_the_work_grows_only_with_the_pairs_of_claim_and_pod():
    def steps(count):
        claims = [claim(f"c{number}") for number in range(count)]
        pods = [pod(f"p{number}", claims) for number in range(count)]
        return work.steps(lambda: groups((item, pods) for item in claims))

    assert steps(20) < 5 * steps(10)
