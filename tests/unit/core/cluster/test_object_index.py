"""The indexes of a snapshot follow its changes and its trials."""

import random

from dra_core.cluster.snapshot import ClusterSnapshot
from dra_testing.objects import builders

NAMESPACES = ("a", "b")
KIND = "ResourceClaim"


def change_at_random(snapshot, draw):
    owner = {"kind": "Pod", "uid": draw.choice("pq"), "controller": True}
    name = draw.choice("wxyz")
    claim = builders.claim(
        name,
        builders.request("r"),
        namespace=draw.choice(NAMESPACES),
        ownerReferences=[owner],
        annotations={"resource.kubernetes.io/pod-claim-name": name},
    )
    snapshot.change(draw.choice(["ADDED", "ADDED", "DELETED"]), claim)


def check(snapshot):
    for namespace in NAMESPACES:
        stored = snapshot.objects.get(KIND, {}).items()
        claims = [(name, claim) for (space, name), claim in stored if space == namespace]
        assert list(snapshot.in_namespace(KIND, namespace).items()) == claims
        spec = builders.pod_spec(*(builders.from_template("t", name) for name in "wxyz"))
        pod = builders.pod("p", spec, namespace=namespace, uid="p", status={"phase": "Pending"})
        named = snapshot.with_owned_claims(pod)["status"].get("resourceClaimStatuses", ())
        owned = {n for n, claim in claims if claim["metadata"]["ownerReferences"][0]["uid"] == "p"}
        assert {entry["resourceClaimName"] for entry in named} == owned


def test_the_indexes_agree_with_a_search_of_all_objects():
    draw = random.Random(1)
    snapshot = ClusterSnapshot(whole=True)
    for _ in range(50):
        change_at_random(snapshot, draw)
        check(snapshot)
        with snapshot.trial():
            for _ in range(4):
                change_at_random(snapshot, draw)
                check(snapshot)
        check(snapshot)
