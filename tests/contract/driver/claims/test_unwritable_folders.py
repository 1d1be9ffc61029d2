"""A driver that cannot write the files of claims."""

import sys

import pytest

from dra_testing.driver.node_folders import VENDOR_PROGRAM
from dra_testing.objects.pods import ONE_DEVICE
from dra_testing.programs.command_line import dra
from testcluster.polling import wait_for

pytestmark = pytest.mark.slow

ON_A_FULL_DISK = """
import sys
from dra_driver import api
from dra_testing.sample_drivers.faulty_driver import refuse_new_files

sys.addaudithook(refuse_new_files)
raise SystemExit(api.main())
"""


@pytest.mark.parametrize("broken", ["claims", "cdi"])
def test_it_is_not_ready_offers_nothing_new_and_recovers(dra_sandbox, start_driver, broken):
    node = dra_sandbox.node("node-1")
    driver = start_driver(
        *("--node-name=node-1", f"--kubeconfig={dra_sandbox.kubeconfig}", "--option=count=2"),
        *(f"--kubelet-root={node.plugins.parent}", f"--cdi-dir={node.cdi}"),
        *("--http-address=127.0.0.1:0", "--log-level=debug"),
        *("--health-interval=0.1", "--health-recovery=0.1", "--option=fault-effect=NoExecute"),
    )

    def effects():
        devices = [d for s in dra_sandbox.objects("ResourceSlice") for d in s["spec"]["devices"]]
        return {d["name"]: [taint["effect"] for taint in d.get("taints", ())] for d in devices}

    def events():
        return [
            e["message"] for e in dra_sandbox.objects("Event") if e["reason"] == "StorageFailed"
        ]

    dra_sandbox.apply(ONE_DEVICE)
    dra_sandbox.wait_for_pod("user")
    folder = node.cdi if broken == "cdi" else node.plugins / "gpu.example.com" / "claims"
    aside = folder.rename(folder.with_name("aside"))
    folder.touch()  # root may write into any folder

    (note,) = wait_for("an Event", events)
    assert note.startswith(f"cannot write a file in {folder}: Not a directory")
    assert driver.get("/readyz")[0] == 503
    assert not driver.conditions()["Storage"][0]
    assert driver.get("/healthz")[0] == 200
    wait_for("only the used device is left", lambda: effects() == {"gpu-0": ["NoSchedule"]})
    dra_sandbox.apply(ONE_DEVICE.replace("user", "next"))
    explained = dra("explain", "next", f"--kubeconfig={dra_sandbox.kubeconfig}").out
    assert "Event StorageFailed: cannot write" in " ".join(explained.split())
    findings = dra("doctor", "-o", "json", f"--kubeconfig={dra_sandbox.kubeconfig}").out
    assert "free some space on node-1" in findings
    assert "roll it back" not in findings
    assert "remove the taint" not in findings

    fault = node.plugins / "gpu.example.com" / "gpu-faults" / "gpu-0"
    fault.mkdir(parents=True)
    with_fault = {"gpu-0": ["NoExecute", "NoSchedule", "NoSchedule"]}
    wait_for("the fault shows", lambda: effects() == with_fault)
    fault.rmdir()
    wait_for("the recovery shows", lambda: effects() == {"gpu-0": ["NoSchedule"]})

    folder.unlink()
    aside.rename(folder)
    wait_for("it is ready", lambda: driver.get("/readyz")[0] == 200)
    dra_sandbox.wait_for_pod("next")
    assert effects() == {"gpu-0": [], "gpu-1": []}
    dra_sandbox.wait_for_pod("user")


def test_a_driver_that_starts_on_a_full_disk_never_offers_a_device(dra_sandbox, start_driver):
    node, full = dra_sandbox.node("node-1"), dra_sandbox.folder / "full"
    full.touch()
    driver = start_driver(
        *("--node-name=node-1", f"--kubeconfig={dra_sandbox.kubeconfig}"),
        *(f"--kubelet-root={node.plugins.parent}", f"--cdi-dir={node.cdi}"),
        program=(sys.executable, "-c", ON_A_FULL_DISK),
        environment=VENDOR_PROGRAM["environment"] | {"FULL_DISK": str(full)},
    )

    def devices():
        slices = dra_sandbox.objects("ResourceSlice")
        return [device for item in slices for device in item["spec"].get("devices", ())]

    driver.wait_for("slices synchronized", timeout=60.0)
    assert devices() == []
    full.unlink()
    wait_for("the devices are offered", devices)
