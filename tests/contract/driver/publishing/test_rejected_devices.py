"""A release of a driver whose devices are all invalid, as a rollout and an admin see it."""

import json

import pytest

from dra_testing.driver.node_folders import VENDOR_PROGRAM
from dra_testing.objects import builders
from dra_testing.programs import command_line
from testcluster.polling import wait_for

pytestmark = pytest.mark.slow

NODE, DRIVER = "node-1", "pools.example.com"
GOOD = {"name": "gpu-0", "attributes": {"firmware": {"version": "1.2.3"}}}
BAD = {"name": "gpu-0", "attributes": {"firmware": {"version": "1.2.3.4"}}}
QUOTE = "Event DevicesRejected: 1 device of pool 'node-1' cannot be published, e.g. 'gpu-0'"


def test_it_is_not_ready_and_the_commands_say_why(sandbox, start_driver, tmp_path):
    def start(name, *devices):
        (tmp_path / name).write_text(json.dumps({"pools": [{"devices": devices}]}))
        folders = sandbox.node(NODE)
        driver = start_driver(
            *(f"--node-name={NODE}", f"--pod-uid={name}", f"--kubeconfig={sandbox.kubeconfig}"),
            *(f"--kubelet-root={folders.kubelet_root}", f"--cdi-dir={folders.cdi}"),
            *("--profile=pools", f"--option=pools={tmp_path / name}", "--rescan-interval=1"),
            *("--http-address=127.0.0.1:0", "--log-level=debug"),
            program=(*VENDOR_PROGRAM["program"][:2], "dra_testing.sample_drivers.pools_driver"),
            environment=VENDOR_PROGRAM["environment"],
        )
        driver.wait_for("serving")
        return driver

    def dra(*words):
        cluster = [] if "-f" in words else [f"--kubeconfig={sandbox.kubeconfig}"]
        return " ".join(command_line.dra(*words, *cluster).out.split())

    def is_rejected(driver):
        status, text = driver.get("/readyz")
        return status == 503 and "all devices are rejected" in text

    old = start("old")
    wait_for("a driver without devices is ready", lambda: old.get("/readyz")[0] == 200)
    new = start("new", BAD)
    wait_for("it is not ready beside the publisher", lambda: is_rejected(new))
    old.kill()
    new.wait_for("slices synchronized")
    assert is_rejected(new)

    sandbox.apply(json.dumps(builders.device_class("gpu.example.com", DRIVER)))
    sandbox.apply(json.dumps(builders.claim("one", builders.request("gpu"))))
    wait_for("the Event", lambda: QUOTE in dra("doctor"), interval=0.5)
    assert "no hardware" not in dra("doctor", "--min-age=0")
    dra("snapshot", str(tmp_path / "all.json"))
    for source in ((), ("-f", str(tmp_path / "all.json"))):
        assert QUOTE in dra("explain", "claim", "one", *source)

    (tmp_path / "next").write_text(json.dumps({"pools": [{"devices": [GOOD], "invalid": True}]}))
    (tmp_path / "next").replace(tmp_path / "new")
    wait_for("one valid device is enough", lambda: new.get("/readyz")[0] == 200)
    wait_for("the new Event", lambda: "leaves out some devices" in dra("doctor"), interval=0.5)
    assert QUOTE not in dra("doctor")
