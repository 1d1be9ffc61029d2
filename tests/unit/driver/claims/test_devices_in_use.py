"""What the driver tells its publisher and the claim's status about the devices in use."""

from dra_driver import api
from dra_testing.driver.claims_in_memory import DRIVER, result, until

NETWORK = api.NetworkData("net0", ("10.0.0.2/24",))


def names(devices):
    return sorted(device.device for device in devices)


def test_the_devices_of_each_claim_are_kept_without_their_tolerations(driver):
    tolerant = result("gpu-1", tolerations=[{"key": "a", "operator": "Exists"}])
    assert driver.prepare("a", "gpu-0", tolerant) == ""

    results = driver.controller.prepared.results()["a"]

    assert names(results) == ["gpu-0", "gpu-1"]
    assert [item.tolerations for item in results] == [(), ()]


def test_only_a_claim_that_has_blocked_another_is_checked_for_an_orphan_out_of_turn(driver):
    assert driver.prepare("in-the-way", "gpu-0") == ""
    assert driver.prepare("bystander", "gpu-1") == ""
    assert "is in use" in driver.prepare("new", "gpu-0")
    assert driver.controller.prepared.pop_blocking_claims() == {"in-the-way"}


def test_the_hardware_in_use_omits_admin_access_and_unknown_devices(driver):
    assert driver.prepare("a", "gpu-0", result("gpu-1", adminAccess=True), "unknown") == ""
    assert names(driver.controller.prepared.hardware()) == ["gpu-0"]


def test_only_an_unshared_interface_can_have_moved_into_its_pod(driver):
    driver.vendor.details = {"data": {"port": 1}}
    assert driver.prepare("no-interface", "gpu-0") == ""
    driver.vendor.details = {"network": NETWORK}
    assert driver.prepare("whole", "gpu-1") == ""
    assert driver.prepare("share", result("gpu-2", shareID="one")) == ""

    assert names(driver.controller.prepared.pod_interfaces()) == ["gpu-1"]


def test_network_data_is_written_beside_the_status_of_another_driver(driver):
    driver.vendor.details = {"network": NETWORK}
    driver.server.allocate("a", "gpu-0")
    theirs = {"driver": "other.example.com", "pool": "p", "device": "x", "data": {"port": 1}}
    driver.server.claims["a"]["status"]["devices"] = [theirs]

    assert driver.prepare("a") == ""

    network = {"interfaceName": "net0", "ips": ["10.0.0.2/24"]}
    entry = {"driver": DRIVER, "pool": "n1", "device": "gpu-0", "networkData": network}
    until(lambda: entry in driver.status("a"))


def test_a_status_that_was_delayed_is_not_written_into_another_allocation(driver):
    driver.vendor.details = {"data": {"port": 1}}
    driver.server.failing["PATCH", "a"] = 503
    assert driver.prepare("a", "gpu-0") == ""
    until(lambda: driver.server.writes)
    driver.stop()
    driver.server.allocate("a", "gpu-1")
    driver.server.failing.clear()
    reads = driver.server.reads_of("a")

    driver.start()

    until(lambda: driver.server.reads_of("a") > reads)
    assert driver.prepare("later", "gpu-2") == ""
    until(lambda: driver.status("later"))
    assert driver.status("a") == []


def test_a_deleted_claim_holds_up_the_status_of_no_other(driver):
    driver.vendor.details = {"data": {"port": 1}}
    assert driver.prepare("deleted", "gpu-0") == ""
    until(lambda: driver.status("deleted"))
    del driver.server.claims["deleted"]
    assert driver.unprepare("deleted") == ""

    assert driver.prepare("next", "gpu-0") == ""

    until(lambda: driver.status("next"))
    assert driver.reasons == []


def test_a_refusal_of_the_status_is_reported_again_after_a_write_has_succeeded(driver):
    driver.vendor.details = {"data": {"port": 1}}
    driver.server.failing["PATCH"] = 403
    assert driver.prepare("a", "gpu-0") == ""
    until(lambda: driver.reasons == ["DeviceStatusFailed"])
    driver.server.failing.clear()
    until(lambda: driver.status("a"))

    driver.server.failing["PATCH"] = 403
    assert driver.prepare("b", "gpu-1") == ""

    until(lambda: driver.reasons == ["DeviceStatusFailed"] * 2)


def test_the_status_follows_a_change_in_one_of_two_devices(driver):
    ports = {"gpu-0": 1, "gpu-1": 2}

    def prepare(_claim, results):
        return [api.PreparedDevice(data={"port": ports[item.device]}) for item in results]

    driver.vendor.prepare = prepare
    driver.server.allocate("a", "gpu-0", "gpu-1")
    assert driver.begin("prepare", "a").error() == ""
    until(lambda: driver.status("a"))

    ports["gpu-1"] = 3
    driver.edits_changed.set()

    until(lambda: [entry["data"]["port"] for entry in driver.status("a")] == [1, 3])
