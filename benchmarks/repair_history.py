"""Closed DeviceRepairs, each with a reset, a test and two evicted pods."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import gpu_fleet
from gpu_fleet import JSON, GpuFleet

from dra_core import times
from dra_core.control.maintenance import Selector
from dra_core.model.devices import DeviceId
from dra_core.repair import device_repair
from dra_core.repair.device_repair import DeviceRepair
from dra_core.repair.repair_progress import Cause, Repair, maintenance_name
from dra_core.repair.repair_states import Phase
from dra_operator.repair import record_status


def create(fleet: GpuFleet, policy: str, count: int) -> None:
    """Spec, labels and conditions come from the operator's own functions."""

    def create_one(number: int) -> None:
        repair = _repair(number, fleet.nodes)
        body = device_repair.new(repair.name, device_repair.spec_of(policy, repair))
        running = DeviceRepair(body | {"status": _pods(repair)})
        report = record_status.of_repair(repair)
        body["status"] = record_status.status(running, report, (), None, repair.since)
        body["metadata"]["labels"] = {
            key: value for key, value in record_status.labels(DeviceRepair(body)).items() if value
        }
        body["metadata"] = fleet.requests.send("POST", device_repair.PATH, body)["metadata"]
        fleet.requests.send("PUT", f"{device_repair.PATH}/{repair.name}/status", body)

    fleet.requests.each(create_one, range(count))


def _repair(number: int, nodes: int) -> Repair:
    node = number % nodes
    card = number // nodes % gpu_fleet.CARDS
    device = DeviceId._make((gpu_fleet.DRIVER, gpu_fleet.node_name(node), f"gpu-{card}"))
    uuid = gpu_fleet.uuid(node, card)
    started = datetime.now(UTC).replace(microsecond=0) - timedelta(days=1, minutes=20 * number)
    return Repair(
        name=maintenance_name(device, [str(number)]),
        device=device,
        holds=(Selector(*device.pool_id, uuid=uuid, address=gpu_fleet.address(card)),),
        uuid=uuid,
        node=device.pool,
        fault=Cause(f"taint {gpu_fleet.XID}=48:NoSchedule"),
        phase=Phase.RETURNED,
        message="back in service",
        started_at=started,
        since=started + timedelta(minutes=5),
    )


def _pods(repair: Repair) -> JSON:
    ended = {"startTime": times.text(repair.since), "result": "Succeeded", "exitCode": 0}
    runs = [
        {"name": f"{repair.name}-fix-1", "role": "repair", "message": "GPU was reset", **ended},
        {"name": f"{repair.name}-test-1", "role": "test", "message": "Test PASSED", **ended},
    ]
    evicted = [
        {
            "namespace": "training",
            "name": f"worker-{number}",
            "uid": f"00000000-0000-0000-0000-{number:012x}",
            "owner": "StatefulSet/worker",
        }
        for number in range(2)
    ]
    return {"attempts": [{"number": 1, "pods": runs}], "evictedPods": evicted}
