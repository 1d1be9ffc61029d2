"""The fields and functions that expressions can use, by Kubernetes version and feature gates.

A scheduler evaluates stored expressions, so it knows all fields and functions, whatever its feature
gates are. An API server checks new expressions. It rejects fields and functions of disabled feature
gates, because stored expressions must still work after a downgrade. Libraries and macros that this
module does not mention are the same in 1.36 and 1.37.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import Final

from dra_core.cel import celtypes
from dra_core.cel.celtypes import Kind, Type

_SCALARS: Final = frozenset(
    (celtypes.BOOL, celtypes.INT, celtypes.STRING, celtypes.ANY, celtypes.DYN, celtypes.SEMVER)
)


class ExpressionKind(enum.Enum):
    SELECTOR = "selector"
    DERIVED = "derived"


@dataclass(frozen=True, slots=True)
class Environment:
    """The Kubernetes version and the feature gates for which an expression is compiled.

    ``stored`` is false only while an API server checks a new expression.
    """

    version: tuple[int, int] = (1, 37)
    stored: bool = True
    #: The feature gate ``DRAConsumableCapacity``.
    consumable_capacity: bool = True
    #: The feature gate ``DRAListTypeAttributes``.
    list_attributes: bool = True

    @classmethod
    def for_validation(
        cls,
        minor: int,
        *,
        consumable_capacity: bool,
        list_attributes: bool,
        unchanged: bool = False,
    ) -> Environment | None:
        """Returns the environment in which an API server checks an expression.

        Returns None if the API server does not check it. When a DeviceClass is updated,
        Kubernetes 1.37 checks only the changed selectors, and 1.34 checks all as new ones.
        """
        if unchanged and minor >= 37:
            return None
        return cls((1, minor), unchanged and minor > 34, consumable_capacity, list_attributes)

    @property
    def attribute_type(self) -> Type:
        """Returns ``dyn`` if device attributes can be lists, else ``any``.

        Loops such as ``exists`` accept ``dyn``, but not ``any``.
        """
        lists = self.list_attributes or (self.stored and self.version >= (1, 37))
        return celtypes.DYN if lists else celtypes.ANY

    @property
    def selector_types(self) -> tuple[Type, ...]:
        if self.version < (1, 37) and self.list_attributes:
            return (celtypes.BOOL, celtypes.ANY, celtypes.DYN)
        return (celtypes.BOOL, self.attribute_type)

    @property
    def derived_lists(self) -> bool:
        return self.stored or self.list_attributes

    @property
    def includes_overload(self) -> str:
        """Returns the overload of ``includes``, or "" if Kubernetes does not declare the function.

        Kubernetes 1.36 has its own overload, which searches only the first 48 items of a list.
        """
        if self.version < (1, 36) or not (self.stored or self.list_attributes):
            return ""
        return "list_includes_dyn_dyn" if self.version >= (1, 37) else "dra_includes_dyn_dyn"

    @property
    def quoted_fields(self) -> bool:
        """Returns whether an expression can contain field names in backticks."""
        return self.version >= (1, 37)

    @property
    def durations_of_int(self) -> bool:
        """Returns whether Kubernetes declares the function ``duration(int)``."""
        return self.version < (1, 37)

    @property
    def costly_matches(self) -> bool:
        """Whether the estimated cost of ``matches(text, pattern)`` depends on the arguments.

        Kubernetes 1.36 always estimates one unit.
        """
        return self.version >= (1, 37)

    def type_error(self, kind: ExpressionKind, of: Type) -> str:
        """Returns an error text, or "" if an expression of this kind can have the type ``of``."""
        if kind is ExpressionKind.SELECTOR:
            if of in self.selector_types:
                return ""
            expected = "bool or the unknown type"
        else:
            item = of.params[0] if of.kind is Kind.LIST and self.derived_lists else of
            if of in _SCALARS or item in _SCALARS:
                return ""
            expected = "a primitive scalar (string, integer, boolean, semver)"
            if self.derived_lists:
                expected += " or a list of these scalars"
        return f"must evaluate to {expected}, not {of.display_name}"


#: The environment of a scheduler of Kubernetes 1.37.
SCHEDULER_1_37: Final = Environment()
