"""The Python types of CEL values.

==================== ==============================================================================
CEL                  Python
==================== ==============================================================================
``null``, bool, int  ``None``, ``bool``, ``int`` (64 bits; each function checks its result)
uint                 ``Uint``, an ``int`` from 0 to 2^64-1
double, bytes        ``float``, ``bytes``
string               ``str``, counted in code points
list                 ``list``; only the loop that builds it may change it
map                  ``Map``
timestamp, duration  ``Timestamp``, ``Duration``
type                 ``TypeValue``
optional             ``Optional``; ``NONE`` has no value
quantity, semver     ``QuantityValue``, ``SemverValue``
url, ip, cidr …      classes in ``library`` that have a class attribute ``cel_type``
==================== ==============================================================================

In Python a ``bool`` is an ``int``, and ``True == 1 == 1.0``. So the code compares ``type(value)``
instead of using ``isinstance``, and a ``Map`` stores keys together with their type.
"""

from __future__ import annotations

import math
import operator
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, ClassVar, Final

from dra_core.cel import celtypes
from dra_core.cel.celtypes import Type
from dra_core.cel.errors import Aborted, EvalError, no_such_overload
from dra_core.quantity import Quantity
from dra_core.semver import SemVer

#: A CEL value: any of the Python types in the table above.
Value = Any

INT_MIN: Final = -(2**63)
INT_MAX: Final = 2**63 - 1
UINT_MAX: Final = 2**64 - 1


class Uint(int):
    __slots__ = ()

    def __repr__(self) -> str:
        return f"{int(self)}u"


@dataclass(frozen=True, slots=True)
class Timestamp:
    """A time in nanoseconds since 1970-01-01 UTC.

    ``offset`` is the time zone in seconds east of UTC. Comparisons ignore the time zone.
    """

    cel_type: ClassVar[Type] = celtypes.TIMESTAMP
    nanos: int
    offset: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Duration:
    cel_type: ClassVar[Type] = celtypes.DURATION
    nanos: int


@dataclass(frozen=True, slots=True)
class TypeValue:
    """A type as a value, such as the result of ``type(1)``."""

    cel_type: ClassVar[Type] = celtypes.TYPE
    name: str


@dataclass(frozen=True, slots=True)
class Optional:
    cel_type: ClassVar[Type] = celtypes.optional_of(celtypes.DYN)
    has_value: bool
    value: Value = None


NONE: Final = Optional(has_value=False)


@dataclass(frozen=True, slots=True, eq=False)
class QuantityValue:
    """A Kubernetes quantity in CEL. ``computed`` is set for results of ``add`` and ``sub``.

    As in Kubernetes, ``a == b`` fails with an error if ``b`` is the result of ``add`` or ``sub``.
    """

    cel_type: ClassVar[Type] = celtypes.QUANTITY
    quantity: Quantity
    computed: bool = False


@dataclass(frozen=True, slots=True, eq=False)
class SemverValue:
    cel_type: ClassVar[Type] = celtypes.SEMVER
    version: SemVer


def key_of(key: Value) -> Any:
    """Converts a key of a CEL map to a key for the Python dict that stores the map.

    The result includes the type, because ``1`` and ``true`` are different keys in CEL but equal in
    Python. Raises ``Aborted`` for types that cannot be keys.
    """
    kind = type(key)
    if kind is str:
        return key
    if kind is float and math.isnan(key):  # NaN is equal to nothing
        return (float, object())
    if kind in _BY_IDENTITY:
        return (kind, id(key))
    if kind in _NO_KEYS:
        raise Aborted(f"internal error: a {type_of(key).name} cannot be a map key")
    return (kind, key)


class Map:
    __slots__ = ("default", "entries", "only_strings")
    cel_type: ClassVar[Type] = celtypes.MAP

    def __init__(
        self,
        entries: dict[Any, tuple[Value, Value]],
        default: Map | None = None,
        *,
        only_strings: bool = False,
    ) -> None:
        #: ``key_of(key)`` -> (key, value)
        self.entries = entries
        #: The value of ``map[key]`` if the key is missing; None if that is an error. ``key in map``
        #: is still false for a missing key.
        self.default = default
        #: Whether all keys are strings, as in the maps of ``device``. Looking up a key of another
        #: type then finds nothing; in other maps it can be an error.
        self.only_strings = only_strings

    @classmethod
    def of(cls, pairs: Iterable[tuple[Value, Value]], *, only_strings: bool = False) -> Map:
        """Creates a map from key-value pairs. For duplicate keys, the last value wins."""
        return cls({key_of(key): (key, value) for key, value in pairs}, only_strings=only_strings)

    def __len__(self) -> int:
        return len(self.entries)

    def keys(self) -> Iterator[Value]:
        return (key for key, _ in self.entries.values())

    def items(self) -> Iterator[tuple[Value, Value]]:
        return iter(self.entries.values())

    def find(self, key: Value) -> tuple[Value, Value] | None:
        """Returns the entry for ``key`` as a pair of key and value, or None if there is none.

        Raises ``Aborted`` if ``key`` has a type that map keys cannot have.
        """
        entries, kind = self.entries, type(key)
        if kind is str:
            return entries.get(key)
        if self.only_strings or not entries:
            return None
        found = entries.get(key_of(key))
        if found is None and kind in _NUMBERS:
            return self._find_number(key)
        return found

    def _find_number(self, key: float) -> tuple[Value, Value] | None:
        """Finds a key of another number type, such as the key ``1`` for ``1.0``."""
        if type(key) is float and not key.is_integer():
            return None
        whole = int(key)
        found = None
        # The least int is excluded: cel-go uses it for all doubles that do not fit.
        if type(key) is not int and INT_MIN < whole <= INT_MAX:
            found = self.entries.get((int, whole))
        if found is None and type(key) is not Uint and 0 <= whole <= UINT_MAX:
            found = self.entries.get((Uint, Uint(whole)))
        return found


_NUMBERS: Final = frozenset((int, Uint, float))
#: Types whose values Python's ``==`` compares like CEL's.
_SIMPLE: Final = frozenset((str, int, Uint, float, bool, bytes))
_BY_IDENTITY: Final = frozenset((list, Map, Optional))
_NO_KEYS: Final[set[type]] = {bytes}

_PLAIN: Final[dict[type, Type]] = {
    bool: celtypes.BOOL,
    int: celtypes.INT,
    Uint: celtypes.UINT,
    float: celtypes.DOUBLE,
    str: celtypes.STRING,
    bytes: celtypes.BYTES,
    list: celtypes.LIST,
    type(None): celtypes.NULL,
}


def type_of(value: Value) -> Type:
    found = _PLAIN.get(type(value))
    return found if found is not None else value.cel_type


def size_of(value: Value) -> int:
    """Returns the size of a value for computing costs: its length, or 1 if it has no length."""
    kind = type(value)
    if kind is str or kind is list or kind is bytes or kind is Map:
        return len(value)
    if kind is Optional and value.has_value:
        return size_of(value.value)
    size: int = 1 if kind in _PLAIN else getattr(value, "cel_size", 1)
    return size


def equal(left: Value, right: Value) -> bool:
    """Implements ``==`` of CEL. Numbers of different types can be equal.

    Raises ``EvalError`` if ``left`` has a type that Kubernetes adds to CEL, such as a quantity, and
    ``right`` has another type.
    """
    if left is None or right is None:
        return left is right
    kind = type(left)
    if kind in _NUMBERS:
        return type(right) in _NUMBERS and _equal_numbers(left, right)
    if kind in _CONTAINERS:
        return _equal_containers(left, right, {})
    special = _EQUALITY.get(kind)
    if special is not None:
        return special(left, right)
    return kind is type(right) and bool(left == right)


#: Results by the ``id`` of both containers, since a list can contain the same list many times.
_Seen = dict[tuple[int, int], bool]


def _equal_numbers(left: float, right: float) -> bool:
    if type(left) is float or type(right) is float:
        return float(left) == float(right)  # precision is lost here in cel-go too
    return left == right


def _equal_containers(left: Value, right: Value, seen: _Seen) -> bool:
    if type(left) is not type(right):
        return False
    pair = (id(left), id(right))
    known = seen.get(pair)
    if known is None:
        known = seen[pair] = _CONTAINERS[type(left)](left, right, seen)
    return known


def _alike(left: Value, right: Value, seen: _Seen) -> bool:
    """Returns whether two items of lists or maps are equal.

    As in Kubernetes, the items count as equal if comparing them raises an error.
    """
    if type(left) in _SIMPLE and type(left) is type(right):
        return left == right  # type: ignore[no-any-return]
    try:
        if type(left) in _CONTAINERS:
            return _equal_containers(left, right, seen)
        return equal(left, right)
    except EvalError:
        return True


def _equal_lists(left: list[Value], right: list[Value], seen: _Seen) -> bool:
    if len(left) != len(right):
        return False
    for mine, its in zip(left, right, strict=True):
        if type(mine) in _SIMPLE and type(mine) is type(its):  # like _alike, but without a call
            if mine != its:
                return False
        elif not _alike(mine, its, seen):
            return False
    return True


def _equal_maps(left: Map, right: Map, seen: _Seen) -> bool:
    if len(left) != len(right):
        return False
    for key, value in left.items():
        found = right.find(key)
        if found is None and right.default is None:
            return False
        if not _alike(value, right.default if found is None else found[1], seen):
            return False
    return True


def _equal_optionals(left: Optional, right: Optional, seen: _Seen) -> bool:
    if not left.has_value or not right.has_value:
        return left.has_value == right.has_value
    if type(left.value) in _CONTAINERS:
        return _equal_containers(left.value, right.value, seen)
    special = _EQUALITY.get(type(left.value))
    if special is not None:
        return special(left.value, right.value)  # can fail for null, unlike ``equal``
    return equal(left.value, right.value)


_CONTAINERS: Final[dict[type, Callable[[Any, Any, _Seen], bool]]] = {
    list: _equal_lists,
    Map: _equal_maps,
    Optional: _equal_optionals,
}


_EQUALITY: Final[dict[type, Callable[[Any, Any], bool]]] = {}


def register_equality(
    kind: type, compare: Callable[[Any, Any], bool] = operator.eq, *, is_key: bool = True
) -> None:
    """Defines how ``==`` in CEL compares two values of the Python class ``kind``.

    Comparing such a value with one of another class is an error. ``is_key`` says whether the values
    can be map keys.
    """

    def equality(left: Value, right: Value) -> bool:
        if type(right) is not kind:
            raise no_such_overload()
        return compare(left, right)

    _EQUALITY[kind] = equality
    if not is_key:
        _NO_KEYS.add(kind)


def _equal_quantities(left: QuantityValue, right: QuantityValue) -> bool:
    if right.computed:
        raise no_such_overload()
    return left.quantity == right.quantity


register_equality(QuantityValue, _equal_quantities)
register_equality(
    SemverValue, lambda left, right: left.version.compare(right.version) == 0, is_key=False
)
