"""A drain or a repair of a card takes the devices that other drivers publish at its address."""

import pytest

from dra_operator.maintenance import drain
from dra_testing.objects.builders import device, resource_slice
from dra_testing.repair.card_simulation import ADDRESS, DRIVER, CardSimulation
from dra_testing.repair.repair_simulation import workload

HOST = "host.dragoman.internal"


class TwoDrivers(CardSimulation):
    """Another driver has ``render-N`` for each card, in a pool that is not named after the node."""

    pool = "node/host"

    def __init__(self, *layouts, **spec):
        self.twins = []
        #: The device of each pod of the other driver.
        self.twin_users = {}
        super().__init__(*layouts, **spec)
        self.twins = [render(card) for card in self.cards]
        self.twin_users = {f"user-{card.slot}": f"render-{card.slot}" for card in self.cards}

    def _slices(self):
        yield from super()._slices()
        if self.twins:
            made = resource_slice("node", *self.twins, driver=HOST)
            made["spec"]["pool"]["name"] = self.pool
            yield made | {"metadata": {"name": "twins", "uid": "twins"}}

    def slices(self, driver="", node=None):
        return [item for item in super().slices(node=node) if item["spec"]["driver"] == driver]

    def _objects(self):
        found = super()._objects()
        for pod, name in self.twin_users.items():
            objects = workload(pod, "node", name, unhealthy=False, driver=HOST)
            allocation = objects["resourceclaims", pod]["status"]["allocation"]
            allocation["devices"]["results"][0]["pool"] = self.pool
            found |= objects
        return found

    def evict(self, pod, *, dry_run=False):
        super().evict(pod, dry_run=dry_run)
        if not dry_run:
            self.twin_users.pop(pod.name, None)

    def tainted_twins(self):
        selectors = (rule["spec"]["deviceSelector"] for rule in self.rules.values())
        return {item["device"] for item in selectors if item["driver"] == HOST}

    def phase(self):
        return self.drains["m"]["status"]["phase"]


def render(card):
    return device(f"render-{card.slot}", {ADDRESS: card.address, "driver": "nvidia"})


def never_ends(_pod):
    return None


SELECTORS = {
    "by UUID": lambda card: {"uuid": card.uuid},
    "by UUID, with the driver": lambda card: {"driver": DRIVER, "pool": "node", "uuid": card.uuid},
    "by address": lambda card: {"node": "node", "pciAddress": card.address},
}


@pytest.mark.parametrize("selector", SELECTORS)
def test_a_drain_of_a_card_is_done_only_when_the_other_drivers_pod_is_gone(selector):
    cluster = TwoDrivers("plain", "plain")
    cluster.budget_open = False
    cluster.admin_drain("m", **SELECTORS[selector](cluster.cards[0]))
    cluster.run(8)
    assert cluster.phase() == "Draining"
    cluster.budget_open = True
    cluster.run(8)
    assert cluster.phase() == "Done"
    assert list(cluster.twin_users) == ["user-1"]


@pytest.mark.parametrize(
    "selector",
    [
        pytest.param({"driver": DRIVER, "node": "node"}, id="a driver on a node"),
        pytest.param({"driver": DRIVER, "pool": "node"}, id="a pool"),
        pytest.param({"driver": DRIVER, "pool": "node", "device": "gpu-0"}, id="a name"),
    ],
)
def test_what_is_not_selected_as_a_card_stays_with_its_driver(selector):
    cluster = TwoDrivers("plain")
    cluster.admin_drain("m", **selector)
    cluster.run(8)
    assert cluster.tainted_devices() == {"gpu-0"}
    assert cluster.tainted_twins() == set()


def test_disks_and_ports_behind_the_address_stay_separate():
    cluster = TwoDrivers("plain")
    (card,) = cluster.cards
    kernel_drivers = {"disk": "sd", "tape": "st", "tty": "serial", "console": "uartlite"}
    for name, kernel_driver in kernel_drivers.items():
        cluster.twins.append(device(name, {ADDRESS: card.address, "driver": kernel_driver}))
    cluster.admin_drain("m", card)
    cluster.run(8)
    assert cluster.tainted_twins() == {"render-0"}


def test_an_address_that_is_no_card_of_the_named_driver_selects_nothing():
    cluster = TwoDrivers("plain")
    cluster.admin_drain("m", driver=HOST, node="node", pciAddress=cluster.cards[0].address)
    cluster.run(8)
    assert cluster.phase() == "Pending"
    assert cluster.tainted_devices() == set()


@pytest.mark.parametrize("missing", ["card", "twin"])
def test_a_twin_stays_out_while_a_slice_is_missing_across_a_restart(missing):
    cluster = TwoDrivers("plain", "plain")
    cluster.admin_drain("m", uuid=cluster.cards[0].uuid)
    cluster.run(8)
    if missing == "card":
        cluster.cards[0].published = False
    else:
        cluster.twins = []
    cluster.restart()
    cluster.run(8)
    assert cluster.tainted_twins() == {"render-0"}


class HalfWritten(TwoDrivers):
    """Each twin has its own slice. That of ``render-0`` may still have the older generation."""

    is_written = False

    def _slices(self):
        yield from CardSimulation._slices(self)
        for twin in self.twins:
            name = twin["name"]
            generation = 2 if self.is_written or name != "render-0" else 1
            pool = {"pool": self.pool, "generation": generation, "count": len(self.twins)}
            yield resource_slice("node", twin, driver=HOST, name=name, uid=name, **pool)


@pytest.mark.parametrize("selector", SELECTORS)
@pytest.mark.parametrize(("card", "phase"), [(0, "Pending"), (1, "Done")])
def test_a_twin_that_only_an_older_slice_lists_holds_up_its_own_card(selector, card, phase):
    cluster = HalfWritten("plain", "plain")
    cluster.admin_drain("m", **SELECTORS[selector](cluster.cards[card]))
    cluster.run(8)
    assert cluster.phase() == phase
    cluster.restart()
    cluster.run(8)
    assert cluster.phase() == phase
    cluster.is_written = True
    cluster.run(8)
    assert cluster.phase() == "Done"
    assert list(cluster.twin_users) == [f"user-{1 - card}"]


def test_a_twin_that_appears_is_tainted_at_once():
    cluster = TwoDrivers("plain")
    twins, cluster.twins = cluster.twins, []
    cluster.admin_drain("m", cluster.cards[0])
    cluster.run(8)
    cluster.twins = twins
    cluster.run(2)
    assert cluster.tainted_twins() == {"render-0"}


def test_a_twin_returns_once_its_name_is_that_of_another_card():
    cluster = TwoDrivers("plain", "plain")
    cluster.twin_users = {}
    cluster.admin_drain("m", cluster.cards[0])
    cluster.run(8)
    first, second = cluster.twins
    first["name"], second["name"] = second["name"], first["name"]
    cluster.run(8)
    assert cluster.tainted_twins() == {"render-1"}


def test_twins_never_get_a_drain_refused(monkeypatch):
    monkeypatch.setattr(drain, "MAX_SELECTED", 1)
    cluster = TwoDrivers("plain", "static")
    cluster.admin_drain("m", cluster.cards[0])
    cluster.admin_drain("too-large", cluster.cards[1])
    cluster.run(10)
    assert cluster.phase() == "Done"
    assert cluster.drains["too-large"]["status"]["phase"] == "Refused"


def test_a_reset_waits_for_the_other_drivers_pod_and_the_twin_returns_with_the_card():
    cluster = TwoDrivers("plain", "plain", devices=[{"driver": DRIVER}])
    cluster.budget_open = False
    cluster.fail(cluster.cards[0])
    cluster.run(15)
    assert cluster.resets == []
    cluster.budget_open = True
    cluster.run(10, never_ends)
    assert cluster.resets == [cluster.cards[0]]
    cluster.cards[0].taint = None
    cluster.run(20)
    assert cluster.repair()["phase"] == "Returned"
    assert cluster.tainted_twins() == set()
    assert list(cluster.twin_users) == ["user-1"]


def test_a_reset_does_not_trust_a_drain_that_was_done_without_the_twin(monkeypatch):
    cluster = TwoDrivers("plain", devices=[{"driver": DRIVER}])
    twins, cluster.twins = cluster.twins, []
    cluster.fail(cluster.cards[0])
    while "Done" not in [m.get("status", {}).get("phase") for m in cluster.drains.values()]:
        cluster.run(1, start=False)
    monkeypatch.setattr(cluster.drainer, "run_due", lambda: None)
    cluster.twins = twins
    cluster.run(10)
    assert cluster.resets == []


def test_the_preview_of_a_policy_counts_the_twin():
    cluster = TwoDrivers("plain", devices=[{"driver": DRIVER}], dryRun=True)
    cluster.fail(cluster.cards[0])
    cluster.run(8)
    assert "would be drained with 1 other device" in str(cluster.status["details"])


def test_a_dry_run_does_not_repair_a_card_that_is_in_use_through_its_twin():
    cluster = TwoDrivers("plain", devices=[{"driver": DRIVER}], dryRun=True)
    name = cluster.request(cluster.cards[0], ignoreDryRun=True)
    cluster.run(10)
    assert cluster.records[name]["status"]["phase"] == "Refused"


def test_a_fault_that_the_twin_reports_first_is_repaired_as_that_of_the_card():
    cluster = TwoDrivers("plain", "plain", devices=None, maxUnavailable=2, test=None)
    cluster.fail(cluster.cards[0])
    cluster.twins[0]["taints"] = [cluster.cards[0].taint | {"timeAdded": "2025-01-01T00:00:00Z"}]
    cluster.run(15, never_ends)
    assert [repair["device"] for repair in cluster.status["repairs"]] == ["gpu-0"]


def test_a_share_of_the_cards_counts_each_card_once():
    cluster = TwoDrivers(*["plain"] * 4, devices=None, maxUnavailable="25%")
    for card in cluster.cards[:2]:
        cluster.fail(card)
    cluster.run(15, never_ends)
    assert len(cluster.status["repairs"]) == 1
