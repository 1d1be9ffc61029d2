"""Decides which fields and functions CEL expressions can use, by Kubernetes version and features.

Expressions that are already stored in the cluster can use all fields and functions, so that they
still work after a feature gate is disabled. In new expressions, the API server rejects the fields
and functions of disabled feature gates.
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

    ``stored`` is true for an expression that is already stored in the cluster. It is false for a
    new expression, which may use only enabled features.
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
        """Returns the environment in which an API server validates a CEL expression.

        ``unchanged`` is true if an update of a DeviceClass keeps the expression. Kubernetes 1.37
        does not validate such an expression, so the result is None. Kubernetes 1.34 validates it as
        if it were new.
        """
        if unchanged and minor >= 37:
            return None
        return cls((1, minor), unchanged and minor > 34, consumable_capacity, list_attributes)

    def has_library_of(self, minor: int) -> bool:
        """Returns whether the functions that Kubernetes 1.``minor`` introduced are declared.

        New expressions get them one version later, so that a cluster can be rolled back.
        """
        if self.stored:
            return self.version >= (1, minor)
        return self.version > (1, minor)

    @property
    def attribute_type(self) -> Type:
        """Returns the CEL type of device attributes: ``dyn`` if they can be lists, else ``any``.

        Both types can hold any value, but loops such as ``exists`` compile only on ``dyn``.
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
        """Returns the overload ID of the CEL function ``includes``, or "" if it is unavailable."""
        if self.version < (1, 36):
            return ""
        if not (self.stored or self.list_attributes or self.has_library_of(37)):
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
        """Returns whether the cost estimate of ``matches(text, pattern)`` grows with the arguments.

        Kubernetes 1.36 and older always estimate a cost of 1 for this call.
        """
        return self.version >= (1, 37)

    @property
    def revised_estimates(self) -> bool:
        """Returns whether costs are estimated as cel-go 0.33 does it for Kubernetes 1.38.

        Above all, it knows more sizes. Before, ``type(a) == string`` costs too much.
        """
        return self.version >= (1, 38)

    @property
    def strict_type_values(self) -> bool:
        """Returns whether the type check looks into type values: ``type([]) == int`` then fails."""
        return self.version >= (1, 38)

    def type_error(self, kind: ExpressionKind, of: Type) -> str:
        """Returns an error message if ``of`` is not a valid result type for ``kind``, else ""."""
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
