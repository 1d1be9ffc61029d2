"""Estimates how long the strings, lists and maps in an expression can be, for the cost estimate.

Literals have a fixed size, the fields of a device have limits, and the results of some functions
have a known size.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, NamedTuple

from dra_core.cel.celtypes import DYN, Kind, Type
from dra_core.cel.check.environment import Environment
from dra_core.cel.cost import device_sizes
from dra_core.cel.cost.ranges import NO_SIZE, UNKNOWN_SIZE, Operand, SizeEstimate, fixed_size
from dra_core.cel.syntax.tree import Checked, Const, Ident, ListNode, MapNode, Node

_ONE: Final = fixed_size(1)
_SCALARS: Final = frozenset(
    {Kind.BOOL, Kind.DOUBLE, Kind.DURATION, Kind.INT, Kind.TIMESTAMP, Kind.UINT}
)
_RESULTS: Final = ("__result__", "@result")


class Path:
    """A chain of field names, such as ``device.driver``, used to look up the field's size limit.

    Calling :meth:`to` twice on the same path can overwrite the first result, like ``append`` on a
    Go slice. This is deliberate: Kubernetes has the same side effect, and it changes cost
    estimates.
    """

    __slots__ = ("_cells", "_length")

    def __init__(self, cells: list[str], length: int) -> None:
        self._cells = cells
        self._length = length

    def to(self, part: str) -> Path:
        cells, length = self._cells, self._length
        if length == len(cells):
            cells = cells + [""] * (length or 1)
        cells[length] = part
        return Path(cells, length + 1)

    def parts(self) -> tuple[str, ...]:
        return tuple(self._cells[: self._length])

    @property
    def is_result(self) -> bool:
        return self._length > 0 and self._cells[0] in _RESULTS


_NOWHERE: Final = Path([], 0)


class EntrySize(NamedTuple):
    """The estimated sizes of a map's keys and values, or of a list's indexes and items."""

    is_list: bool
    keys: SizeEstimate
    values: SizeEstimate

    def union(self, other: EntrySize) -> EntrySize:
        return EntrySize(self.is_list, self.keys.union(other.keys), self.values.union(other.values))


@dataclass(frozen=True, slots=True)
class _Local:
    path: Path
    size: SizeEstimate | None
    entries: EntrySize | None = None


class Sizes:
    def __init__(self, checked: Checked, environment: Environment) -> None:
        self._types = checked.types
        self._revised = environment.revised_estimates
        self._paths: dict[int, Path] = {}
        self._sizes: dict[int, SizeEstimate] = {}
        self._entries: dict[int, EntrySize] = {}
        self._locals: dict[str, list[_Local]] = {}

    def type(self, node: Node) -> Type:
        return self._types.get(node.id, DYN)

    # -- paths -------------------------------------------------------------------------------------
    def path(self, node: Node) -> Path:
        if type(node) is Ident and (local := self._local(node.name)) is not None:
            return local.path
        return self._paths.get(node.id, _NOWHERE)

    def set_path(self, node: Node, path: Path) -> None:
        self._paths[node.id] = path

    def set_variable(self, node: Ident) -> None:
        local = self._local(node.name)
        self._paths[node.id] = Path([node.name], 1) if local is None else local.path

    # -- sizes -------------------------------------------------------------------------------------
    def size(self, node: Node) -> SizeEstimate | None:
        known = self._sizes.get(node.id) or _literal_size(node)
        if known is not None:
            return known
        known = device_sizes.estimate_size(self.path(node).parts())
        if known is not None:
            self._sizes[node.id] = known
            return known
        local = self._local(node.name) if type(node) is Ident else None
        known = None if local is None else local.size
        if self._revised:
            return known or _size_by_type(self.type(node))
        return _ONE if _innermost(self.type(node)).kind in _SCALARS else known

    def size_or_unknown(self, node: Node) -> SizeEstimate:
        return self.size(node) or UNKNOWN_SIZE

    def set_size(self, node: Node, size: SizeEstimate | None) -> None:
        if size is not None:
            self._sizes[node.id] = size

    def entries(self, node: Node) -> EntrySize | None:
        known = self._entries.get(node.id)
        if known is None and type(node) is Ident:
            local = self._local(node.name)
            return None if local is None else local.entries
        return known

    def set_entries(self, node: Node, entries: EntrySize | None) -> None:
        if entries is not None:
            self._entries[node.id] = entries

    def copy(self, target: Node, source: Node) -> None:
        self.set_size(target, self.size(source))
        self.set_entries(target, self.entries(source))

    # -- variables ---------------------------------------------------------------------------------
    def _local(self, name: str) -> _Local | None:
        known = self._locals.get(name)
        return known[-1] if known else None

    def bind(self, name: str, node: Node) -> None:
        path, entries = self.path(node), self.entries(node)
        self._push(name, _Local(path, self.size(node), entries))

    def bind_items(self, var: str, var2: str, over: Node) -> None:
        """Records the estimated sizes of the variables of a loop over the list or map ``over``.

        Without ``var2``, ``var`` is the list item or the map key. With ``var2``, the two variables
        are index and item, or key and value.
        """
        if self._revised:
            self.size(over)  # looked up now, before the body of the loop can overwrite its path
        if not var2:
            self._bind_item(var, over, keys=not self._over_list(over))
            return
        self._bind_item(var, over, keys=True)
        self._bind_item(var2, over, keys=False)

    def _bind_item(self, var: str, over: Node, *, keys: bool) -> None:
        # Looked up again for the second variable: the first one may hide ``over``.
        entries, is_list = self.entries(over), self._over_list(over)
        if keys:
            part, size = "@indices" if is_list else "@keys", entries and entries.keys
        else:
            part, size = "@items" if is_list else "@values", entries and entries.values
        if self._revised and keys and is_list:
            size = _ONE if self.type(over).kind is Kind.LIST else None
        if size == NO_SIZE:
            size = None
        self._push(var, _Local(self.path(over).to(part), size))

    def _over_list(self, over: Node) -> bool:
        entries = self.entries(over)
        return self.type(over).kind is Kind.LIST if entries is None else entries.is_list

    def unbind(self, *names: str) -> None:
        for name in names:
            if name:
                self._locals[name].pop()

    def _push(self, name: str, local: _Local) -> None:
        self._locals.setdefault(name, []).append(local)


class Argument:
    __slots__ = ("node", "path", "size", "type")

    def __init__(self, sizes: Sizes, node: Node) -> None:
        path = sizes.path(node)
        self.node = node
        self.type = sizes.type(node)
        self.path = _NOWHERE if path.is_result else path
        self.size = sizes.size(node)

    def operand(self) -> Operand:
        return Operand(self.node, self.type, self.path.parts(), self.size)


def _literal_size(node: Node) -> SizeEstimate | None:
    if type(node) is Const:
        value = node.value
        return fixed_size(len(value)) if type(value) in {str, bytes} else _ONE
    if type(node) is ListNode:
        return fixed_size(len(node.items))
    if type(node) is MapNode:
        return fixed_size(len(node.entries))
    return None


def _size_by_type(of: Type) -> SizeEstimate | None:
    """Kubernetes 1.38 takes a type for a scalar, but not an optional value inside another one."""
    if of.is_optional:
        of = of.params[0]
    if of.kind in _SCALARS or of.kind is Kind.TYPE:
        return _ONE
    return None


def _innermost(of: Type) -> Type:
    while of.is_optional:
        of = of.params[0]
    return of
