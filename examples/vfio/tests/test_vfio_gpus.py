"""GPUs as real hosts have them, and the file in which a virtual machine finds its card."""

import json
from pathlib import Path

import pytest
from dra_driver import api, testing

from made_up_kernel import Kernel
from vfio_driver import VfioDriver, pci

Node = testing.Node[VfioDriver]

GPU, SECOND, THIRD = "0000:01:00.0", "0000:01:00.1", "0000:01:00.2"
GPU_NAME = "pci-0000-01-00-0"
HOST_BRIDGE = "0000:00:00.0"
GROUP = 11
VGA, AUDIO, USB, USB_C = "0x030000", "0x040300", "0x0c0330", "0x0c8000"
METADATA = (
    "/var/run/kubernetes.io/dra-device-attributes/resourceclaims/claim-1/request-0/"
    "vfio.example.com-metadata.json"
)


@pytest.fixture
def kernel(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Kernel:
    made = Kernel(tmp_path)
    made.boot()
    monkeypatch.setattr(pci, "store", made.store)
    monkeypatch.setattr(pci, "open_group", made.open_group)
    return made


def start(kernel: Kernel, *named: str) -> Node:
    return testing.Node(VfioDriver, kernel.sys.parent, kernel.options(*named))


def with_audio(kernel: Kernel) -> Node:
    kernel.plug(GPU, GROUP, "nouveau", kind=VGA)
    kernel.plug(SECOND, GROUP, "snd_hda_intel", kind=AUDIO, resets="")
    return start(kernel, GPU, SECOND)


def problem(node: Node, address: str) -> str:
    return node.pools()[0].problems[address]


def test_kubevirt_finds_the_address_of_the_first_function(kernel: Kernel) -> None:
    node = with_audio(kernel)
    text = node.prepare(node.claim(GPU_NAME)).read_text(METADATA)
    _, end = json.JSONDecoder().raw_decode(text)
    metadata = json.loads(text[end:])
    assert metadata["apiVersion"] == "metadata.resource.k8s.io/v1alpha1"
    (request,) = metadata["requests"]
    assert request["name"] == "request-0"
    (device,) = request["devices"]
    assert device["attributes"] == {"resource.kubernetes.io/pciBusID": {"string": GPU}}


def test_admin_access_gets_no_address_for_a_virtual_machine(kernel: Kernel) -> None:
    node = with_audio(kernel)
    assert node.prepare(node.claim(GPU_NAME, admin_access=True)).mounts == {}


@pytest.mark.parametrize("gpu", [VGA, "0x030200", "0x038000"])
@pytest.mark.parametrize("kind", [AUDIO, USB, USB_C])
def test_a_gpu_is_lent_with_a_companion_that_has_no_reset(
    kernel: Kernel, gpu: str, kind: str
) -> None:
    kernel.plug(GPU, GROUP, "nouveau", kind=gpu)
    kernel.plug(SECOND, GROUP, "companion", kind=kind, resets="")
    node = start(kernel, GPU, SECOND)
    claim = node.claim(GPU_NAME)
    node.prepare(claim)
    assert kernel.driver(SECOND) == "vfio-pci"
    kernel.memory(GPU).write_text("secret")

    node.unprepare(claim)

    assert not kernel.memory(GPU).exists()
    assert kernel.driver(GPU) == "nouveau"
    assert kernel.driver(SECOND) == "companion"


def test_a_companion_that_has_a_reset_is_reset_before_and_after(kernel: Kernel) -> None:
    with_audio(kernel)
    kernel.plug(THIRD, GROUP, "xhci_hcd", kind=USB, resets="pm")
    node = start(kernel, GPU, SECOND, THIRD)
    claim = node.claim(GPU_NAME)
    kernel.memory(THIRD).write_text("the host's")
    node.prepare(claim)
    assert not kernel.memory(THIRD).exists()
    kernel.memory(THIRD).write_text("secret")
    node.unprepare(claim)
    assert not kernel.memory(THIRD).exists()


def test_a_failed_reset_of_a_companion_counts(kernel: Kernel) -> None:
    kernel.plug(GPU, GROUP, kind=VGA)
    kernel.plug(SECOND, GROUP, kind=USB, reset="broken")
    node = start(kernel, GPU, SECOND)
    with pytest.raises(api.PreparationFailed, match=f"{SECOND}/reset"):
        node.prepare(node.claim(GPU_NAME))


def test_a_companion_must_be_named(kernel: Kernel) -> None:
    with_audio(kernel)
    assert f"{SECOND} is in the IOMMU group, but not in" in problem(start(kernel, GPU), GPU)


@pytest.mark.parametrize(
    ("first", "address", "kind"),
    [
        pytest.param("0x120000", SECOND, AUDIO, id="the card is no GPU"),
        pytest.param(VGA, SECOND, "0x120000", id="another kind of function"),
        pytest.param(VGA, SECOND, "0x0c0500", id="another serial bus"),
        pytest.param(VGA, "0000:01:01.0", AUDIO, id="a sound card beside the GPU"),
    ],
)
def test_no_other_function_goes_without_a_reset(
    kernel: Kernel, first: str, address: str, kind: str
) -> None:
    kernel.plug(GPU, GROUP, kind=first)
    kernel.plug(address, GROUP, kind=kind, resets="")
    node = start(kernel, GPU, address)
    assert node.devices() == {}
    assert f"{address} cannot be reset" in problem(node, GPU)


def test_audio_in_a_group_of_its_own_needs_a_reset(kernel: Kernel) -> None:
    kernel.plug(GPU, GROUP, kind=VGA)
    kernel.plug(SECOND, GROUP + 1, kind=AUDIO, resets="")
    node = start(kernel, GPU, SECOND)
    assert list(node.devices()) == [GPU_NAME]
    assert f"{SECOND} cannot be reset" in problem(node, SECOND)


def test_audio_returns_to_the_host_after_its_gpu_was_unplugged(kernel: Kernel) -> None:
    node = with_audio(kernel)
    claim = node.claim(GPU_NAME)
    node.prepare(claim)
    kernel.unplug(GPU)
    node.unprepare(claim)
    assert kernel.driver(SECOND) == "snd_hda_intel"
    assert node.devices() == {}


def test_a_gpu_that_loses_its_reset_under_a_claim_needs_an_admin(kernel: Kernel) -> None:
    node = with_audio(kernel)
    claim = node.claim(GPU_NAME)
    node.prepare(claim)
    (kernel.devices / GPU / "reset_method").write_text("bus\n")
    with pytest.raises(api.PreparationFailed, match="Inappropriate ioctl"):
        node.unprepare(claim)
    assert kernel.driver(GPU) == "vfio-pci"

    kernel.rebind(GPU, "nouveau")

    node.unprepare(claim)
    assert kernel.driver(SECOND) == "snd_hda_intel"


@pytest.mark.parametrize(
    ("methods", "other", "group"),
    [
        pytest.param("bus", SECOND, GROUP, id="a second function"),
        pytest.param("bus", SECOND, GROUP + 1, id="a second function in another group"),
        pytest.param("bus", "0000:01:02.0", GROUP, id="another card"),
        pytest.param("bus cxl_bus", SECOND, GROUP, id="CXL"),
    ],
)
def test_a_card_is_withheld_if_the_kernel_would_refuse_its_bus_reset(
    kernel: Kernel, methods: str, other: str, group: int
) -> None:
    kernel.plug(GPU, GROUP, "nouveau", kind=VGA, reset_method=methods)
    node = start(kernel, GPU, other)
    claim = node.claim(GPU_NAME)

    kernel.plug(other, group, kind=AUDIO)

    assert GPU_NAME not in node.devices()
    assert f"only a bus reset, which the kernel refuses since {other} is" in problem(node, GPU)
    with pytest.raises(api.PreparationFailed, match="only a bus reset"):
        node.prepare(claim)
    assert kernel.driver(GPU) == "nouveau"


def test_a_bus_reset_is_enough_for_a_card_that_is_alone_on_its_bus(kernel: Kernel) -> None:
    kernel.plug(GPU, GROUP, kind=VGA, resets="")
    kernel.plug("0001:01:00.1", GROUP + 1)
    kernel.memory(GPU).write_text("the host's")
    node = start(kernel, GPU)
    node.prepare(node.claim(GPU_NAME))
    assert not kernel.memory(GPU).exists()


def test_a_kernel_that_lists_no_methods_is_trusted(kernel: Kernel) -> None:
    node = with_audio(kernel)
    (kernel.devices / GPU / "reset_method").unlink()
    assert list(node.devices()) == [GPU_NAME]


@pytest.mark.parametrize("variant", ["nvgrace_gpu_vfio_pci", "xe-vfio-pci"])
def test_a_card_keeps_a_variant_of_vfio_pci(kernel: Kernel, variant: str) -> None:
    kernel.plug(GPU, GROUP, kind=VGA)
    node = start(kernel, GPU)
    claim = node.claim(GPU_NAME)

    kernel.unplug(GPU)
    kernel.plug(GPU, GROUP, variant, kind=VGA, driver_override=variant)

    assert node.devices() == {}
    assert f"{GPU} is bound to {variant}" in problem(node, GPU)
    with pytest.raises(api.PreparationFailed, match=variant):
        node.prepare(claim)
    assert kernel.driver(GPU) == variant


@pytest.mark.parametrize("named", [(GPU,), (HOST_BRIDGE, GPU)])
def test_a_host_bridge_in_the_group_stays_as_it_is(kernel: Kernel, named: tuple[str, ...]) -> None:
    kernel.plug(HOST_BRIDGE, GROUP, "", kind="0x060000", resets="")
    kernel.plug(GPU, GROUP, kind=VGA)
    node = start(kernel, *named)
    assert list(node.devices()) == [GPU_NAME]
    assert node.prepare(node.claim(GPU_NAME)).env == {"VFIO_PCI_0000_01_00_0": GPU}
    assert kernel.driver(HOST_BRIDGE) == ""


def test_a_card_is_withheld_while_its_host_bridge_has_a_driver(kernel: Kernel) -> None:
    kernel.plug(HOST_BRIDGE, GROUP, "skl_uncore", kind="0x060000", resets="")
    kernel.plug(GPU, GROUP, kind=VGA)
    node = start(kernel, GPU)
    assert node.devices() == {}
    assert f"the host bridge {HOST_BRIDGE} has the driver skl_uncore" in problem(node, GPU)
