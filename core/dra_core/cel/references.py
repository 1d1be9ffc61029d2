"""Finds the attributes and capacities of a device that an expression refers to."""

from __future__ import annotations

from dra_core.cel.devices import DeviceField
from dra_core.cel.syntax.tree import Call, Const, Ident, Node, Select, children


def referenced_fields(root: Node) -> tuple[DeviceField, ...]:
    found: dict[DeviceField, None] = {}
    pending = [root]
    while pending:
        node = pending.pop()
        field = _device_field(node)
        if field is not None:
            found[field] = None
        pending.extend(reversed(list(children(node))))
    return tuple(found)


def reads_only_driver(node: Node) -> bool:
    """Returns whether the expression has no variable other than ``device.driver``."""
    pending = [node]
    while pending:
        node = pending.pop()
        if isinstance(node, Ident):
            return False
        if not (isinstance(node, Select) and node.field == "driver"):
            pending.extend(children(node))
        elif not isinstance(node.operand, Ident):
            return False
    return True


def _device_field(node: Node) -> DeviceField | None:
    identifier, domain_map = _key_and_container(node)
    domain, owner = _key_and_container(domain_map)
    if not isinstance(owner, Select) or owner.field not in ("attributes", "capacity"):
        return None
    if not isinstance(owner.operand, Ident) or owner.operand.name.removeprefix(".") != "device":
        return None
    return DeviceField(owner.field, domain, identifier)


def _key_and_container(node: Node | None) -> tuple[str, Node | None]:
    if isinstance(node, Select):
        return node.field, node.operand
    if isinstance(node, Call) and node.function in ("_[_]", "_[?_]", "_?._"):
        container, key = node.args
        if isinstance(key, Const) and isinstance(key.value, str):
            return key.value, container
    return "", None
