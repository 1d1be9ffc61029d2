"""Runs the driver in a sandbox, on a made-up kernel."""

from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from dra_sandbox.conformance import Conformance
from dra_sandbox.sandbox import Sandbox

from made_up_kernel import NETWORK_DRIVER, DriverOnMadeUpKernel, Kernel

pytestmark = pytest.mark.dra_sandbox(check_paths=True)

CLASS = "{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: vfio.example.com}}"
EXAMPLE = Path(__file__).parents[1] / "example.yaml"
CARDS = ("0000:01:00.0", "0000:02:00.0", "0000:03:00.0")


def boot(kernel: Kernel) -> None:
    kernel.boot()
    for group, address in enumerate(CARDS):
        kernel.plug(address, group, NETWORK_DRIVER, kind="0x020000")


@pytest.fixture(scope="class", autouse=True)
def kernel(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kernel]:
    made = Kernel(tmp_path_factory.mktemp("kernel"))
    boot(made)
    with mock.patch.multiple(
        TestConformance, OPTIONS=made.options(*CARDS), kernel=made, create=True
    ):
        yield made


class TestConformance(Conformance):
    PROFILE = DriverOnMadeUpKernel
    kernel: Kernel

    def hardware(self, folder: Path) -> list[str]:
        """Lists the cards that are not as the host had them."""
        states = {card: (self.kernel.driver(card), self.kernel.override(card)) for card in CARDS}
        return [f"{card} {s}" for card, s in states.items() if s != (NETWORK_DRIVER, "(null)")]

    def reset_hardware(self, folder: Path) -> None:
        boot(self.kernel)


def test_a_pod_gets_a_card(dra_sandbox: Sandbox, kernel: Kernel) -> None:
    dra_sandbox.run_driver("node-1", DriverOnMadeUpKernel, kernel.options(CARDS[0]))
    dra_sandbox.apply(CLASS, EXAMPLE)
    assert list(dra_sandbox.container("vfio-user").devices) == ["/dev/vfio/vfio", "/dev/vfio/0"]
    assert kernel.driver(CARDS[0]) == "vfio-pci"
    dra_sandbox.delete("Pod", "vfio-user")
    assert kernel.driver(CARDS[0]) == NETWORK_DRIVER


def test_a_card_whose_reset_fails_is_tainted(dra_sandbox: Sandbox, kernel: Kernel) -> None:
    (kernel.devices / CARDS[0] / "reset").write_text("broken")
    dra_sandbox.run_driver("node-1", DriverOnMadeUpKernel, kernel.options(CARDS[0]))
    dra_sandbox.apply(CLASS, EXAMPLE)
    dra_sandbox.wait(
        "a taint", lambda: "unprepare-failed" in str(dra_sandbox.objects("ResourceSlice"))
    )
    assert dra_sandbox.get("Pod", "vfio-user")["status"]["phase"] == "Pending"
