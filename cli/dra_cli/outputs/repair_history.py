"""The data and the tables of ``dra repair list``."""

from __future__ import annotations

from collections.abc import Sequence

from dra_core import times
from dra_core.errors import listed
from dra_core.repair import device_repair, repair_waits
from dra_core.repair.device_repair import PENDING, DeviceRepair, Outcome, State
from dra_core.repair.waiting_cards import WaitingCard
from dra_core.wire import JSON


def summary(record: DeviceRepair) -> JSON:
    status = record.status
    return {
        "name": record.name,
        "policy": record.policy,
        **_card(record),
        "trigger": record.trigger.value,
        "requestedBy": record.user,
        "fault": record.fault,
        "time": times.text(record.time),
        "phase": record.phase or PENDING,
        "reason": record.reason,
        "isRebootApproval": record.is_reboot_approval,
        "waitsFor": _waits_for(record),
        "message": status.get("message", ""),
        "outOfService": _holds_card(record),
        "startTime": status.get("startTime"),
        "completionTime": status.get("completionTime"),
        "attempts": status.get("attempts", []),
        "evictedPods": status.get("evictedPods", []),
    }


def waiting_summary(card: WaitingCard) -> JSON:
    return {
        "policy": card.approval.policy,
        **_card(card.approval),
        "fault": card.why,
        "time": times.text(card.approval.time),
        "repair": card.repair,
        "requestsReboot": bool(card.ends_boot),
        "command": card.command,
    }


def by_card(records: Sequence[DeviceRepair], waiting: Sequence[WaitingCard] = ()) -> list[JSON]:
    """Sums up each card's repairs, most faults first. ``records`` must have the oldest first."""
    cards: dict[tuple[str, ...], list[DeviceRepair]] = {}
    for record in records:
        if record.phase != Outcome.REFUSED and not record.is_reboot_approval:
            cards.setdefault(_card_key(record), []).append(record)
    by_key = {key: _card_summary(repairs) for key, repairs in cards.items()}
    for card in waiting:
        key = _card_key(card.approval)
        by_key[key] = _with_wait(by_key.get(key), card)
    totals = by_key.values()
    return sorted(totals, key=lambda c: (c["faults"], c["failed"], c["lastTime"]), reverse=True)


def _card_key(record: DeviceRepair) -> tuple[str, ...]:
    return *record.device.pool_id, record.card_label


def _with_wait(past: JSON | None, card: WaitingCard) -> JSON:
    """Returns the summary of a card that awaits approval, given that of its repairs, if any."""
    counts: JSON = {"faults": 0, "failed": 0, "evicted": 0, "repairs": []}
    waiting = {
        "state": "awaits approval",
        "lastTime": times.text(card.approval.time),
        "lastFault": card.approval.fault,
    }
    return _card(card.approval) | (past or counts) | waiting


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
    card = record.found_card
    return {name: card.get(name, "") for name in device_repair.CARD_FIELDS}


def _waits_for(record: DeviceRepair) -> str:
    repair = record.progress
    awaited = repair_waits.waits_for(repair) if repair else None
    return awaited.value if awaited else ""


def _holds_card(record: DeviceRepair) -> bool:
    return record.state == State.OPEN and not record.is_request


def repair_rows(items: Sequence[JSON], waiting: Sequence[JSON], *, wide: bool) -> list[list[str]]:
    """Returns the table of repairs, followed by the waiting cards that have none."""
    header = ["NAME", "NODE", "DEVICE", "TIME", "PHASE", "EVICTED", "BY", "FAULT"]
    rows = [[*header, "UUID", "OWNERS", "MESSAGE"]]
    unapproved_reboots = {item["repair"] for item in waiting}
    for item in items:
        phase = _phase(item, awaits_approval=item["name"] in unapproved_reboots)
        pods = item["evictedPods"]
        owners = {f"{pod['namespace']}/{pod.get('owner') or pod['name']}" for pod in pods}
        cells = [item["name"], item["node"], item["device"], item["time"], phase, str(len(pods))]
        cells += [item["requestedBy"] or "-", item["fault"]]
        rows.append([*cells, item["uuid"], listed(sorted(owners)), item["message"]])
    for item in waiting:
        if not item["repair"]:
            cells = ["-", item["node"], item["device"], item["time"], "awaits approval", "0", "-"]
            rows.append([*cells, item["fault"], item["uuid"], "", f"run: {item['command']}"])
    return rows if wide else [row[: len(header)] for row in rows]


def _phase(item: JSON, *, awaits_approval: bool) -> str:
    if item["isRebootApproval"]:
        return "reboot approved"
    phase = f"{item['phase']} ({item['reason']})" if item["reason"] else str(item["phase"])
    if awaits_approval:
        return f"{phase}, its reboot awaits approval"
    return f"{phase}, waits for {item['waitsFor']}" if item["waitsFor"] else phase


def card_rows(items: Sequence[JSON]) -> list[list[str]]:
    keys = ["node", "device", "uuid", "faults", "failed", "evicted", "state"]
    header = [*map(str.upper, keys), "LAST", "FAULT"]
    return [
        header,
        *([str(item[key]) for key in (*keys, "lastTime", "lastFault")] for item in items),
    ]
