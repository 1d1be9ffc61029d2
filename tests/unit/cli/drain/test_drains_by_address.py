"""A drain by PCI address is found and undone while the card's drivers change what they publish."""

import pytest

from dra_core.control.maintenance import TAINT_KEY, Selector
from dra_core.wire.reduced import SELECTED_BY
from dra_testing.objects.builders import device, taint_rule
from dra_testing.operator.drain_commands import DRIVER, RESOURCES, item

HOST = "host.dragoman.internal"
ADDRESS = "0000:3b:00.0"
RENDER = "render-0000-3b-00-0"
AT = {"resource.kubernetes.io/pciBusID": ADDRESS}
CARD = device("gpu", AT | {"uuid": "A"})
NEIGHBOUR = device("other", {"resource.kubernetes.io/pciBusID": "0000:5e:00.0"})


def publish(lab, *, has_card=True, twin=RENDER):
    lab.publish(NEIGHBOUR, *([CARD] if has_card else []))
    lab.publish(device("tun"), *([device(twin, AT)] if twin else []), driver=HOST)


CHANGES = {
    "the twin is withdrawn": ({}, {"twin": ""}),
    "the twin appears": ({"twin": ""}, {}),
    "the card is withdrawn": ({}, {"has_card": False}),
    "the twin replaces the card": ({"twin": ""}, {"has_card": False}),
    "both are withdrawn": ({}, {"has_card": False, "twin": ""}),
}


@pytest.mark.slow(keep=2)
@pytest.mark.parametrize("flags", ["", "--name=fan"], ids=["unnamed", "named"])
@pytest.mark.parametrize("change", CHANGES)
def test_a_repeated_drain_finds_its_maintenance_and_undrain_ends_it(lab, change, flags):
    before, after = CHANGES[change]
    publish(lab, **before)
    lab.run(f"drain {ADDRESS} {flags}")
    stored = lab.specs()
    publish(lab, **after)
    lab.run(f"drain {ADDRESS} {flags}")
    assert lab.specs() == stored
    lab.run(f"undrain {ADDRESS} {flags}")
    assert lab.specs() == {}


def test_a_withdrawn_twin_without_the_address_in_its_name_is_known_by_its_rule(lab):
    publish(lab, twin="cdi-0")
    lab.run(f"drain {ADDRESS} --name=fan")
    stored = lab.specs()
    card = Selector(DRIVER, "n1", uuid="A", address=ADDRESS)
    taint = {"key": TAINT_KEY, "value": "fan", "effect": "NoSchedule"}
    annotations = {SELECTED_BY: card.twin_digest}
    rule = taint_rule("twin", item("cdi-0", driver=HOST), taint, annotations=annotations)
    lab.api.ok("POST", f"{RESOURCES}/devicetaintrules", rule)
    publish(lab, twin="")
    lab.run(f"drain {ADDRESS} --name=fan")
    assert lab.specs() == stored


def test_another_withdrawn_device_of_the_drain_stays(lab):
    publish(lab)
    lab.run(f"drain {ADDRESS} tun")
    lab.publish(device("fuse"), driver=HOST)
    lab.run(f"undrain {ADDRESS}")
    assert lab.out_of_service() == {"tun"}


def test_a_separate_cordon_of_the_withdrawn_twin_stays(lab):
    publish(lab)
    lab.run(f"cordon {RENDER} --name=broken", f"drain {ADDRESS}")
    publish(lab, twin="")
    lab.dra(f"undrain {ADDRESS}")
    assert lab.devices() == {"broken": [RENDER]}


def test_an_unnamed_drain_does_not_adopt_a_named_one(lab):
    publish(lab)
    lab.run(f"cordon {ADDRESS} --name=broken")
    publish(lab, twin="")
    lab.run(f"drain {ADDRESS}")
    assert lab.specs()["broken"]["evict"] is False


def test_the_address_means_a_published_card_rather_than_another_nodes_drain(lab):
    publish(lab, twin="")
    lab.run(f"drain {ADDRESS}")
    publish(lab, has_card=False, twin="")
    lab.publish(device("gpu", AT | {"uuid": "B"}), pool="n2")
    lab.run(f"drain {ADDRESS}")
    assert {spec["devices"][0]["pool"] for spec in lab.specs().values()} == {"n1", "n2"}
