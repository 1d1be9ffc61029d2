"""Calls the driver in this process, on a made-up kernel."""

import errno
import shutil
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from unittest import mock

import pytest
from dra_driver import api, testing

from made_up_kernel import NETWORK_DRIVER, Kernel, refusal
from vfio_driver import VfioDriver, pci

Node = testing.Node[VfioDriver]

NIC, CARD, SECOND = "0000:01:00.0", "0000:02:00.0", "0000:02:00.1"
NIC_NAME, CARD_NAME = "pci-0000-01-00-0", "pci-0000-02-00-0"


def boot(kernel: Kernel, first_group: int = 11) -> None:
    """The network card has one function, and the other card has two."""
    kernel.boot()
    kernel.plug(NIC, first_group, NETWORK_DRIVER, kind="0x020000", vendor="0x8086", device="0x10d3")
    kernel.plug(CARD, first_group + 1, "acme")
    kernel.plug(SECOND, first_group + 1, "acme-audio")


@pytest.fixture
def kernel(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Kernel:
    made = Kernel(tmp_path)
    boot(made)
    monkeypatch.setattr(pci, "store", made.store)
    monkeypatch.setattr(pci, "open_group", made.open_group)
    return made


@pytest.fixture
def node(kernel: Kernel, tmp_path: Path) -> Node:
    return testing.Node(VfioDriver, tmp_path, kernel.options(NIC, CARD, SECOND))


def prepared(node: Node, *devices: str) -> api.Claim:
    claim = node.claim(*devices)
    node.prepare(claim)
    return claim


def forget(node: Node, claim: api.Claim) -> None:
    """End a claim as `dra state repair --forget` does."""
    with mock.patch.object(node.driver.loans, "give_back"):
        node.unprepare(claim)


def assert_with_host(kernel: Kernel) -> None:
    assert [kernel.driver(a) for a in (NIC, CARD, SECOND)] == [NETWORK_DRIVER, "acme", "acme-audio"]
    assert {kernel.override(address) for address in (NIC, CARD, SECOND)} == {"(null)"}


def bring_up(kernel: Kernel) -> None:
    (kernel.devices / NIC / "net/eth1/flags").write_text("0x1003\n")


def test_it_offers_nothing_by_default(kernel: Kernel, tmp_path: Path) -> None:
    assert testing.Node(VfioDriver, tmp_path, {"sys": str(kernel.sys)}).devices() == {}


def test_a_mistyped_address_stops_the_driver(kernel: Kernel, tmp_path: Path) -> None:
    with pytest.raises(api.InvalidValue, match=r"'01:00\.0' is not a PCI address"):
        testing.Node(VfioDriver, tmp_path, kernel.options("01:00.0"))


def test_a_device_is_a_whole_group(node: Node) -> None:
    assert list(node.devices()) == [NIC_NAME, CARD_NAME]
    assert node.devices()[NIC_NAME].attributes == {
        "resource.kubernetes.io/pciBusID": NIC,
        "resource.kubernetes.io/pcieRoot": "pci0000:00",
        "resource.kubernetes.io/numaNode": 0,
        "pciID": "8086:10d3",
    }


def test_a_bridge_in_the_group_stays_as_it_is(kernel: Kernel, node: Node) -> None:
    kernel.plug("0000:00:07.0", 12, "pcieport", kind="0x060400")
    prepared(node, CARD_NAME)
    assert kernel.driver("0000:00:07.0") == "pcieport"


def test_a_claim_gets_the_group_and_the_host_gets_it_back_clean(kernel: Kernel, node: Node) -> None:
    claim = node.claim(CARD_NAME)
    container = node.prepare(claim)
    assert list(container.devices) == ["/dev/vfio/vfio", "/dev/vfio/12"]
    assert container.env == {"VFIO_PCI_0000_02_00_0": f"{CARD},{SECOND}"}
    assert kernel.driver(SECOND) == "vfio-pci"
    kernel.memory(SECOND).write_text("secret")

    node.unprepare(claim)

    assert not kernel.memory(SECOND).exists()
    assert_with_host(kernel)


@pytest.mark.parametrize(("driver", "override"), [("", "(null)"), ("vfio-pci", "vfio-pci")])
def test_a_card_without_a_host_driver_is_reset_and_left_so(
    kernel: Kernel, node: Node, driver: str, override: str
) -> None:
    kernel.unplug(NIC)
    kernel.plug(NIC, 11, driver, kind="0x020000", driver_override=override)
    claim = prepared(node, NIC_NAME)
    kernel.memory(NIC).write_text("secret")
    node.unprepare(claim)
    assert not kernel.memory(NIC).exists()
    assert kernel.driver(NIC) == driver
    assert kernel.override(NIC) == override


def writes(name: str, text: str) -> Callable[[Kernel], object]:
    return lambda kernel: (kernel.devices / NIC / name).write_text(text)


def has_virtio_interface_up(kernel: Kernel) -> None:
    bring_up(kernel)
    (kernel.devices / NIC / "virtio3").mkdir()
    (kernel.devices / NIC / "net").rename(kernel.devices / NIC / "virtio3/net")


#: Each reason, with a change of the network card that leads to it.
OBJECTIONS: dict[str, Callable[[Kernel], object]] = {
    "0000:01:00.1 is in the IOMMU group": lambda kernel: kernel.plug("0000:01:00.1", 11),
    "has no IOMMU group": lambda kernel: (kernel.devices / NIC / "iommu_group").unlink(),
    "cannot be reset": lambda kernel: (kernel.devices / NIC / "reset").unlink(),
    "cannot be reset, so": writes("reset_method", ""),
    "is a storage controller": writes("class", "0x010802"),
    "is a bridge": writes("class", "0x060400"),
    "is the boot display": writes("boot_vga", "1"),
    "has virtual functions": writes("sriov_numvfs", "2"),
    "has the interface eth1": bring_up,
    "eth1, which is up": has_virtio_interface_up,
    "shows none of its interfaces": lambda kernel: shutil.rmtree(kernel.devices / NIC / "net/eth1"),
}


@pytest.mark.parametrize("reason", OBJECTIONS)
def test_a_card_is_withheld(kernel: Kernel, node: Node, reason: str) -> None:
    OBJECTIONS[reason](kernel)
    assert list(node.devices()) == [CARD_NAME]
    assert reason in node.pools()[0].problems[NIC]


@pytest.mark.parametrize("reason", OBJECTIONS)
def test_prepare_checks_the_card_again(kernel: Kernel, node: Node, reason: str) -> None:
    claim = node.claim(NIC_NAME)
    OBJECTIONS[reason](kernel)
    with pytest.raises(api.PreparationFailed, match=reason):
        node.prepare(claim)
    assert_with_host(kernel)
    assert "pools_changed" in node.calls


def test_nothing_is_offered_without_the_module(kernel: Kernel, node: Node) -> None:
    (kernel.drivers / "vfio-pci").rmdir()
    assert node.devices() == {}
    assert "needs the kernel module vfio-pci" in node.pools()[0].problems[NIC]


def test_a_claimed_card_stays_published(kernel: Kernel, node: Node) -> None:
    claim = prepared(node, NIC_NAME)
    node.restart(kernel.options())
    assert list(node.devices()) == [NIC_NAME]
    assert "/dev/vfio/11" in node.prepare(claim).devices
    node.unprepare(claim)
    assert node.devices() == {}


def test_a_function_that_joins_a_claimed_group_is_withheld(kernel: Kernel, node: Node) -> None:
    newcomer = "0000:00:1f.0"
    prepared(node, NIC_NAME)
    node.restart(kernel.options(NIC, newcomer))
    kernel.plug(newcomer, 11)
    assert list(node.devices()) == [NIC_NAME]


def test_a_function_that_joins_a_claimed_group_is_reported(kernel: Kernel, node: Node) -> None:
    prepared(node, NIC_NAME)
    kernel.plug("0000:01:00.1", 11)
    assert "0000:01:00.1 has joined" in node.pools()[0].problems[NIC]
    assert node.health()[NIC_NAME].state == "Unhealthy"


def test_a_claim_is_not_told_of_a_function_that_joins_its_group(kernel: Kernel, node: Node) -> None:
    claim = prepared(node, NIC_NAME)
    kernel.plug("0000:01:00.1", 11)
    assert node.prepare(claim).env == {"VFIO_PCI_0000_01_00_0": NIC}


def test_a_monitored_card_stays_published_but_takes_no_tenant(kernel: Kernel, node: Node) -> None:
    monitor = node.claim(NIC_NAME, admin_access=True)
    node.prepare(monitor)
    bring_up(kernel)
    node.restart()
    assert NIC_NAME in node.devices()
    assert node.health()[NIC_NAME].state == "Unhealthy"
    with pytest.raises(api.PreparationFailed, match="which is up"):
        prepared(node, NIC_NAME)
    node.unprepare(monitor)
    assert NIC_NAME not in node.devices()


def test_the_scan_at_the_end_of_a_monitor_withdraws_its_card(kernel: Kernel, node: Node) -> None:
    monitor = node.claim(NIC_NAME, admin_access=True)
    node.prepare(monitor)
    bring_up(kernel)
    scanned: list[str] = []
    # On a node, the scan can begin before the framework has deleted the claim's files.
    node.driver.context = replace(
        node.context, pools_changed=lambda: scanned.extend(node.devices())
    )
    node.unprepare(monitor)
    assert scanned == [CARD_NAME]


def test_a_monitored_card_is_reported_while_it_is_gone(kernel: Kernel, node: Node) -> None:
    node.prepare(node.claim(NIC_NAME, admin_access=True))
    kernel.unplug(NIC)
    assert NIC_NAME not in node.devices()
    assert node.health()[NIC_NAME].state == "Unhealthy"
    kernel.plug(NIC, 11)
    assert NIC_NAME in node.devices()
    assert node.health()[NIC_NAME].state == "Healthy"


def test_admin_access_changes_nothing(kernel: Kernel, node: Node) -> None:
    monitor = node.claim(NIC_NAME, admin_access=True)
    assert node.prepare(monitor).devices == {}
    assert_with_host(kernel)
    prepared(node, NIC_NAME)
    kernel.memory(NIC).write_text("results")
    node.unprepare(monitor)
    assert kernel.driver(NIC) == "vfio-pci"
    assert kernel.memory(NIC).exists()


def test_a_second_prepare_leaves_a_card_in_use_alone(kernel: Kernel, node: Node) -> None:
    claim = node.claim(CARD_NAME)
    first = node.prepare(claim)
    kernel.memory(CARD).write_text("results")
    node.restart()
    with kernel.holding(CARD):
        assert node.prepare(claim) == first
    assert kernel.memory(CARD).exists()


def fails_at(kernel: Kernel, number: int, error: BaseException) -> Callable[[Path, str], None]:
    """Returns a `pci.store` that raises instead of making the write with this number."""
    made = []

    def store(file: Path, text: str) -> None:
        made.append(file)
        if len(made) == number:
            raise error
        kernel.store(file, text)

    return store


def test_a_refused_bind_gives_all_functions_back(kernel: Kernel, node: Node) -> None:
    refusing = mock.patch.object(pci, "store", fails_at(kernel, 6, refusal(errno.EINVAL)))
    with refusing, pytest.raises(api.PreparationFailed, match="vfio-pci/bind: Invalid argument"):
        prepared(node, CARD_NAME)
    assert_with_host(kernel)


def test_a_card_whose_reset_fails_does_not_return(kernel: Kernel, node: Node) -> None:
    claim = prepared(node, NIC_NAME)
    refusing = mock.patch.object(pci, "store", fails_at(kernel, 1, refusal(errno.ENOTTY)))
    with refusing, pytest.raises(api.PreparationFailed, match="reset"):
        node.unprepare(claim)
    assert kernel.driver(NIC) == "vfio-pci"


def test_a_card_that_a_process_holds_returns_once_that_ends(kernel: Kernel, node: Node) -> None:
    claim = prepared(node, NIC_NAME)
    kernel.memory(NIC).write_text("results")
    with kernel.holding(NIC):
        with pytest.raises(api.PreparationFailed, match="a process still has /dev/vfio/11 open"):
            node.unprepare(claim)
        assert kernel.memory(NIC).exists()
        node.unprepare(prepared(node, CARD_NAME))
    node.unprepare(claim)
    assert_with_host(kernel)


@pytest.mark.parametrize("held", [NIC, CARD])
def test_a_claim_keeps_all_its_cards_while_one_is_held(
    kernel: Kernel, node: Node, held: str
) -> None:
    claim = prepared(node, NIC_NAME, CARD_NAME)
    with kernel.holding(held), pytest.raises(api.PreparationFailed, match="a process still has"):
        node.unprepare(claim)
    assert {kernel.driver(address) for address in (NIC, CARD, SECOND)} == {"vfio-pci"}
    node.unprepare(claim)
    assert_with_host(kernel)


def test_a_holder_is_seen_in_the_new_group_of_a_function(kernel: Kernel, node: Node) -> None:
    claim = prepared(node, CARD_NAME)
    kernel.unplug(SECOND)
    kernel.plug(SECOND, 13, "vfio-pci")
    with kernel.holding(SECOND), pytest.raises(api.PreparationFailed, match="/dev/vfio/13 open"):
        node.unprepare(claim)


@pytest.mark.parametrize("file", ["unbind", "reset", "bind"])
@pytest.mark.parametrize("call", ["prepare", "unprepare"])
def test_scans_go_on_while_a_write_hangs(kernel: Kernel, node: Node, call: str, file: str) -> None:
    claim = node.claim(CARD_NAME)
    if call == "unprepare":
        node.prepare(claim)
    hangs, may_return = threading.Event(), threading.Event()

    def store(path: Path, text: str) -> None:
        kernel.store(path, text)
        if path.name == file:
            hangs.set()
            may_return.wait()

    with mock.patch.object(pci, "store", store), ThreadPoolExecutor() as threads:
        try:
            hung = threads.submit(getattr(node, call), claim)
            assert hangs.wait(10)
            kernel.unplug(NIC)
            assert list(threads.submit(node.devices).result(10)) == [CARD_NAME]
            assert node.health()[CARD_NAME].state == "Healthy"
            node.calls.clear()
        finally:
            may_return.set()
        hung.result()
    assert "pools_changed" in node.calls


def test_a_card_stays_bound_if_nobody_can_tell_who_holds_it(kernel: Kernel, node: Node) -> None:
    claim = prepared(node, NIC_NAME)
    node.restart(kernel.options(NIC) | {"dev": str(kernel.dev / "elsewhere")})
    with kernel.holding(NIC), pytest.raises(api.DeviceAbsent, match="mounts the host's /dev"):
        node.unprepare(claim)


def test_after_a_reboot_a_claim_gets_its_card_under_a_new_number(
    kernel: Kernel, node: Node
) -> None:
    claim = prepared(node, NIC_NAME)
    boot(kernel, first_group=10)
    node.reboot()
    assert node.health()[NIC_NAME].state == "Healthy"
    assert "/dev/vfio/10" in node.prepare(claim).devices
    node.unprepare(claim)
    assert_with_host(kernel)


def test_after_a_reboot_the_host_keeps_a_card_that_it_uses(kernel: Kernel, node: Node) -> None:
    claim = prepared(node, NIC_NAME)
    boot(kernel)
    bring_up(kernel)
    kernel.memory(NIC).write_text("the host's")
    node.reboot()
    with pytest.raises(api.PreparationFailed, match="which is up"):
        node.prepare(claim)
    node.unprepare(claim)
    assert kernel.memory(NIC).exists()
    assert_with_host(kernel)


def test_after_a_reboot_a_claim_gets_no_other_card_at_its_address(
    kernel: Kernel, node: Node
) -> None:
    claim = prepared(node, NIC_NAME)
    kernel.boot()
    kernel.plug(NIC, 11, "acme")
    node.reboot()
    with pytest.raises(api.DeviceAbsent):
        node.prepare(claim)
    assert kernel.driver(NIC) == "acme"


@pytest.mark.parametrize("admin_access", [False, True])
def test_after_a_reboot_a_pod_waits_for_a_card_that_comes_late(
    kernel: Kernel, node: Node, admin_access: bool
) -> None:
    device = node.devices()[NIC_NAME]
    claim = node.claim(NIC_NAME, admin_access=admin_access)
    node.prepare(claim)
    kernel.boot()
    node.reboot()
    assert node.pools()[0].evict_after(device) == 300
    boot(kernel)
    assert NIC_NAME in node.devices()
    assert node.prepare(claim).env == {"VFIO_PCI_0000_01_00_0": NIC}


def test_after_a_reboot_a_claim_gets_no_card_that_is_no_longer_named(
    kernel: Kernel, node: Node
) -> None:
    claim = prepared(node, NIC_NAME)
    node.restart(kernel.options())
    boot(kernel)
    node.reboot()
    assert NIC_NAME in node.devices()
    assert "is no longer in the option addresses" in node.pools()[0].problems[NIC]
    with pytest.raises(api.PreparationFailed, match="is no longer in the option addresses"):
        node.prepare(claim)
    node.restart(kernel.options(NIC))
    assert "/dev/vfio/11" in node.prepare(claim).devices


def test_it_follows_hotplug(kernel: Kernel, node: Node) -> None:
    assert "rescan_on_uevents" in node.calls
    kernel.unplug(NIC)
    assert "is not plugged in" in node.pools()[0].problems[NIC]
    kernel.plug(NIC, 11)
    assert NIC_NAME in node.devices()


@pytest.mark.parametrize("comes_back", [False, True])
def test_a_card_is_unplugged_under_a_claim(kernel: Kernel, node: Node, comes_back: bool) -> None:
    claim = prepared(node, CARD_NAME)
    device = node.devices()[CARD_NAME]
    kernel.unplug(SECOND)
    if comes_back:
        kernel.plug(SECOND, 12, "acme-audio")
    (pool,) = node.pools()
    assert pool.evict_after(device) == 0
    assert node.health()[CARD_NAME].state == "Unhealthy"
    assert "edits_changed" in node.calls
    with pytest.raises(api.DeviceAbsent):
        node.prepare(claim)
    node.unprepare(claim)
    assert kernel.driver(CARD) == "acme"


def test_a_card_is_unplugged_while_a_process_holds_it(kernel: Kernel, node: Node) -> None:
    claim = prepared(node, NIC_NAME)
    with kernel.holding(NIC):
        kernel.unplug(NIC)
        assert NIC_NAME not in node.devices()
        with pytest.raises(api.PreparationFailed, match="a process still has"):
            node.unprepare(claim)
    kernel.unplug(NIC)
    node.unprepare(claim)


def test_no_card_gets_the_number_of_an_unplugged_one(kernel: Kernel, node: Node) -> None:
    unplugged = prepared(node, NIC_NAME)
    kernel.unplug(NIC)
    claim = node.claim(CARD_NAME)
    watched = mock.patch.object(pci, "store", wraps=kernel.store)
    with watched as store, pytest.raises(api.PreparationFailed, match="must end first"):
        node.prepare(claim)
    store.assert_not_called()
    node.unprepare(unplugged)
    assert "/dev/vfio/12" in node.prepare(claim).devices


def test_no_card_gets_the_number_of_one_that_goes_during_its_switch(
    kernel: Kernel, node: Node
) -> None:
    prepared(node, NIC_NAME)

    def store(file: Path, text: str) -> None:
        if kernel.driver(NIC):
            kernel.unplug(NIC)
        kernel.store(file, text)

    unplugging = mock.patch.object(pci, "store", store)
    with unplugging, pytest.raises(api.PreparationFailed, match="must end first"):
        prepared(node, CARD_NAME)
    assert kernel.driver(CARD) == "acme"


def test_a_card_with_its_own_number_does_not_wait_for_an_unplugged_one(
    kernel: Kernel, node: Node
) -> None:
    kernel.unplug(NIC)
    kernel.plug(NIC, 11, "vfio-pci")
    prepared(node, CARD_NAME)
    kernel.unplug(CARD)
    kernel.unplug(SECOND)
    assert "/dev/vfio/11" in node.prepare(node.claim(NIC_NAME)).devices


def test_a_card_that_an_admin_rebinds_is_reported_as_such(kernel: Kernel, node: Node) -> None:
    prepared(node, NIC_NAME)
    kernel.rebind(NIC, NETWORK_DRIVER)
    assert NIC_NAME not in node.devices()
    assert node.health()[NIC_NAME].message.startswith(f"{NIC} was unbound from vfio-pci")


def test_a_card_that_an_admin_rebinds_is_reset_for_the_next(kernel: Kernel, node: Node) -> None:
    claim = prepared(node, NIC_NAME)
    kernel.memory(NIC).write_text("secret")
    kernel.rebind(NIC, NETWORK_DRIVER)
    node.unprepare(claim)
    assert kernel.memory(NIC).exists(), "it was reset under the host's driver"
    prepared(node, NIC_NAME)
    assert not kernel.memory(NIC).exists()


def test_cards_that_come_back_with_swapped_numbers_are_lost(kernel: Kernel, node: Node) -> None:
    prepared(node, NIC_NAME)
    prepared(node, CARD_NAME)
    for address in (NIC, CARD, SECOND):
        kernel.unplug(address)
    kernel.plug(CARD, 11, "vfio-pci")  # as with the module's parameter `ids`
    kernel.plug(SECOND, 11, "vfio-pci")
    kernel.plug(NIC, 12, "vfio-pci", vendor="0x8086", device="0x10d3")
    assert node.devices() == {}


def test_the_card_of_a_forgotten_claim_is_reset_for_the_next(kernel: Kernel, node: Node) -> None:
    forgotten = prepared(node, NIC_NAME)
    kernel.memory(NIC).write_text("secret")
    forget(node, forgotten)
    claim = prepared(node, NIC_NAME)
    assert not kernel.memory(NIC).exists()
    node.unprepare(claim)
    assert_with_host(kernel)
    assert list(node.context.plugin_dir.glob("loans/*")) == []


@pytest.mark.parametrize("second_is_gone", [False, True])
def test_a_forgotten_card_is_recognized_by_any_of_its_functions(
    kernel: Kernel, node: Node, second_is_gone: bool
) -> None:
    gone, left, driver = (SECOND, CARD, "acme") if second_is_gone else (CARD, SECOND, "acme-audio")
    forget(node, prepared(node, CARD_NAME))
    kernel.memory(left).write_text("secret")
    kernel.unplug(gone)
    claim = prepared(node, list(node.devices())[-1])
    assert not kernel.memory(left).exists()
    node.unprepare(claim)
    assert kernel.driver(left) == driver


def test_a_forgotten_card_whose_reset_fails_goes_to_nobody(kernel: Kernel, node: Node) -> None:
    forget(node, prepared(node, NIC_NAME))
    (kernel.devices / NIC / "reset").write_text("broken")
    claim = node.claim(NIC_NAME)
    for call in (node.prepare, node.unprepare):  # a failed unprepare taints the card
        with pytest.raises(api.PreparationFailed, match="reset"):
            call(claim)
    (kernel.devices / NIC / "reset").write_text("")
    node.unprepare(claim)
    assert_with_host(kernel)


DAMAGES: dict[str, Callable[[str], str]] = {
    "empty": lambda text: "",
    "no object": lambda text: "[]",
    "no fields": lambda text: "{}",
    "unknown field": lambda text: text.replace("{", '{"color": 1, ', 1),
}


@pytest.mark.parametrize("damage", DAMAGES)
def test_a_damaged_loan_stops_only_its_own_card(kernel: Kernel, node: Node, damage: str) -> None:
    claim = prepared(node, CARD_NAME)
    (file,) = node.context.plugin_dir.glob("loans/*")
    file.write_text(DAMAGES[damage](file.read_text()))

    assert str(file) in node.pools()[0].problems[CARD]
    assert node.health()[CARD_NAME].state == "Unhealthy"
    assert list(node.devices()) == [NIC_NAME, CARD_NAME]
    node.unprepare(prepared(node, NIC_NAME))
    for call in (node.prepare, node.unprepare):
        with pytest.raises(api.PreparationFailed, match=file.name):
            call(claim)
    assert kernel.driver(CARD) == "vfio-pci"


def test_the_card_of_a_damaged_loan_returns_once_that_is_deleted(
    kernel: Kernel, node: Node
) -> None:
    forget(node, prepared(node, CARD_NAME))
    kernel.memory(SECOND).write_text("secret")
    (file,) = node.context.plugin_dir.glob("loans/*")
    file.write_text("")
    late = node.claim(CARD_NAME)
    assert list(node.devices()) == [NIC_NAME]
    with pytest.raises(api.PreparationFailed, match=file.name):
        node.prepare(late)
    file.unlink()
    node.prepare(late)
    assert not kernel.memory(SECOND).exists()
