"""The data and the tables of ``dra repair list``."""

from __future__ import annotations

from collections.abc import Sequence

from dra_core import times
from dra_core.errors import listed
from dra_core.repair import device_repair, repair_waits
from dra_core.repair.device_repair import PENDING, DeviceRepair, Outcome, State
from dra_core.wire import JSON


def summary(record: DeviceRepair) -> JSON:
    status = record.status
    return {
        "name": record.name,
        "policy": record.policy,
        **_card(record),
        "trigger": record.trigger.value,
        "fault": record.fault,
        "time": times.text(record.time),
        "phase": record.phase or PENDING,
        "reason": record.reason,
        "waitsFor": _waits_for(record),
        "message": status.get("message", ""),
        "outOfService": _holds_card(record),
        "startTime": status.get("startTime"),
        "completionTime": status.get("completionTime"),
        "attempts": status.get("attempts", []),
        "evictedPods": status.get("evictedPods", []),
    }


def by_card(records: Sequence[DeviceRepair]) -> list[JSON]:
    """Sums up each card's repairs, most faults first. ``records`` must have the oldest first."""
    cards: dict[tuple[str, ...], list[DeviceRepair]] = {}
    for record in records:
        if record.phase != Outcome.REFUSED:
            label = device_repair.labels_of(record.spec)[device_repair.CARD_LABEL]
            cards.setdefault((*record.device.pool_id, label), []).append(record)
    totals = [_card_summary(repairs) for repairs in cards.values()]
    return sorted(totals, key=lambda c: (c["faults"], c["failed"], c["lastTime"]), reverse=True)


def _card_summary(records: Sequence[DeviceRepair]) -> JSON:
    faults = [record for record in records if record.is_fault]
    last = (faults or records)[-1]
    if any(map(_holds_card, records)):
        state = "out"
    elif records[-1].state == State.CARD_GONE:
        state = "gone"
    else:
        state = "in service"
    return {
        **_card(records[-1]),
        "faults": len(faults),
        "failed": sum(record.phase == Outcome.FAILED for record in records),
        "evicted": sum(len(record.status.get("evictedPods", ())) for record in records),
        "state": state,
        "lastTime": times.text(last.time),
        "lastFault": last.fault,
        "repairs": [record.name for record in records],
    }


def _card(record: DeviceRepair) -> JSON:
    return {name: record.spec["card"].get(name, "") for name in device_repair.CARD_FIELDS}


def _waits_for(record: DeviceRepair) -> str:
    repair = record.progress
    awaited = repair_waits.waits_for(repair) if repair else None
    return awaited.value if awaited else ""


def _holds_card(record: DeviceRepair) -> bool:
    return record.state == State.OPEN and not record.is_request


def repair_rows(items: Sequence[JSON], *, wide: bool) -> list[list[str]]:
    header = ["NAME", "NODE", "DEVICE", "TIME", "PHASE", "EVICTED", "FAULT"]
    rows = [[*header, "UUID", "OWNERS", "MESSAGE"]]
    for item in items:
        phase = f"{item['phase']} ({item['reason']})" if item["reason"] else item["phase"]
        if item["waitsFor"]:
            phase += f", waits for {item['waitsFor']}"
        pods = item["evictedPods"]
        owners = {f"{pod['namespace']}/{pod.get('owner') or pod['name']}" for pod in pods}
        cells = [item["name"], item["node"], item["device"], item["time"], phase, str(len(pods))]
        rows.append([*cells, item["fault"], item["uuid"], listed(sorted(owners)), item["message"]])
    return rows if wide else [row[: len(header)] for row in rows]


def card_rows(items: Sequence[JSON]) -> list[list[str]]:
    keys = ["node", "device", "uuid", "faults", "failed", "evicted", "state"]
    header = [*map(str.upper, keys), "LAST", "FAULT"]
    return [
        header,
        *([str(item[key]) for key in (*keys, "lastTime", "lastFault")] for item in items),
    ]
