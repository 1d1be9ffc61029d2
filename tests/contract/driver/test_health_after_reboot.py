"""After a reboot, a health check that looks at what ``prepare`` sets up evicts no sound pod."""

import pytest

from dra_testing.objects import builders, pods

NODE = "node-1"
DRIVER = "switch.example.com"

VENDOR = '''
import pathlib, time
from dra_driver import api

FOLDER = pathlib.Path(__file__).parent
CARDS = ("card-0", "card-1", "spare")

class Switch:
    """prepare switches a card, which a reboot undoes. A held card must be switched."""

    DRIVER_NAME, SUMMARY, OPTIONS = "switch.example.com", "cards", ()

    def __init__(self, context):
        self.node = context.node_name

    def pools(self):
        return [api.Pool(self.node, [api.Device(card) for card in CARDS])]

    def health(self):
        states = dict.fromkeys(CARDS, api.Health("Healthy"))
        for held in FOLDER.glob("*.held"):
            if not held.with_suffix(".switched").exists():
                states[held.stem] = api.Health("Unhealthy", "not switched", "NoExecute")
        return states

    def prepare(self, claim, results):
        (result,) = results
        while (FOLDER / "hang").exists():
            time.sleep(0.05)
        if (FOLDER / "fail").exists():
            raise api.PreparationFailed("the card is dead")
        if (FOLDER / "slow").exists():
            time.sleep(2.5)
        (FOLDER / f"{result.device}.switched").touch()
        (FOLDER / f"{result.device}.held").touch()
        return [api.ContainerEdits(env={"CARD": result.device})]

    def unprepare(self, claim):
        pass

raise SystemExit(api.main(profiles={"switch": Switch}))
'''


class Node:
    def __init__(self, sandbox, folder):
        self.sandbox = sandbox
        self.folder = folder
        script = folder / "switch.py"
        script.write_text(VENDOR)
        arguments = ["--health-interval=0.1", "--claim-timeout=4"]
        sandbox.run_driver(NODE, script, arguments=arguments)
        sandbox.apply(builders.device_class(DRIVER, DRIVER))

    def run_pod(self, name):
        claim = builders.claim(name, builders.request("card", DRIVER))
        pod = pods.sleeping_pod(name, {"card": {"resourceClaimName": name}}, {"main": ["card"]})
        self.sandbox.apply(claim, pod)
        self.sandbox.wait_for_pod(name)

    def reboot(self, *files):
        self.sandbox.stop_driver(NODE, kill=True)
        for switched in self.folder.glob("*.switched"):
            switched.unlink()
        for name in files:
            (self.folder / name).touch()
        self.sandbox.reboot(NODE)

    def tainted(self):
        specs = [item["spec"] for item in self.sandbox.objects("ResourceSlice")]
        return [d["name"] for spec in specs for d in spec["devices"] if d.get("taints")]


@pytest.fixture
def node(dra_sandbox, tmp_path):
    return Node(dra_sandbox, tmp_path)


@pytest.mark.slow
def test_claims_that_are_prepared_in_turn_each_have_their_own_time(node):
    """Together, the two calls take longer than --claim-timeout."""
    node.run_pod("first")
    node.run_pod("second")

    node.reboot("slow", "spare.held")

    node.sandbox.wait("both cards", lambda: len(list(node.folder.glob("*.switched"))) == 2)
    assert node.sandbox.wait("the free card's taint", node.tainted) == ["spare"]


@pytest.mark.slow
@pytest.mark.parametrize("trouble", ["fail", "hang"])
def test_a_card_that_cannot_be_prepared_again_is_tainted(node, trouble):
    node.run_pod("first")

    node.reboot(trouble)

    assert node.sandbox.wait("the taint", node.tainted) == ["card-0"]
    (node.folder / trouble).unlink()
