"""The CEL functions for Kubernetes quantities, such as ``quantity("1.5Gi").asInteger()``.

As in Kubernetes, ``isInteger`` and ``asInteger`` depend on how a quantity is written: ``1000m`` is
not an integer. In Kubernetes, comparing a quantity can change the result of a later ``isInteger``;
this module does not reproduce that side effect.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from dra_core.cel.celtypes import BOOL, DOUBLE, INT, QUANTITY, STRING
from dra_core.cel.errors import EvalError
from dra_core.cel.library.signatures import Overload, accepts, member, ordering
from dra_core.cel.values import QuantityValue
from dra_core.errors import InvalidQuantity
from dra_core.quantity import Format, Quantity


def _parse(text: str) -> QuantityValue:
    try:
        return QuantityValue(Quantity.parse(text))
    except InvalidQuantity as error:
        raise EvalError(str(error)) from error


def _as_integer(value: QuantityValue) -> int:
    whole = value.quantity.as_int64()
    if whole is None:
        raise EvalError("cannot convert value to integer")
    return whole


def _computed(
    operation: Callable[[Quantity, Quantity], Quantity],
    left: QuantityValue,
    right: QuantityValue | int,
) -> QuantityValue:
    try:
        other = (
            Quantity.whole(right, Format.DECIMAL_EXPONENT)
            if isinstance(right, int)
            else right.quantity
        )
        return QuantityValue(operation(left.quantity, other), computed=True)
    except InvalidQuantity as error:  # more digits than dra_core.quantity takes
        raise EvalError(str(error)) from error


def _compare(left: QuantityValue, right: QuantityValue) -> int:
    return left.quantity.compare(right.quantity)


def _is_integer(value: QuantityValue) -> bool:
    return value.quantity.as_int64() is not None


def _as_float(value: QuantityValue) -> float:
    return value.quantity.approximate_float()


_is_quantity: Final = accepts(Quantity.parse, InvalidQuantity)
_ONE: Final = (QUANTITY,)
_TWO: Final = (QUANTITY, QUANTITY)
_AND_INT: Final = (QUANTITY, INT)

OVERLOADS: Final[tuple[Overload, ...]] = (
    Overload("string_to_quantity", "quantity", (STRING,), QUANTITY, _parse),
    Overload("is_quantity_string", "isQuantity", (STRING,), BOOL, _is_quantity),
    Overload("quantity_sign", "sign", _ONE, INT, lambda value: value.quantity.sign()),
    *ordering("quantity", QUANTITY, _compare),
    member("quantity_get_float", "asApproximateFloat", _ONE, DOUBLE, _as_float),
    member("quantity_get_int", "asInteger", _ONE, INT, _as_integer),
    member("quantity_is_integer", "isInteger", _ONE, BOOL, _is_integer),
    member("quantity_add", "add", _TWO, QUANTITY, partial(_computed, Quantity.add)),
    member("quantity_add_int", "add", _AND_INT, QUANTITY, partial(_computed, Quantity.add)),
    member("quantity_sub", "sub", _TWO, QUANTITY, partial(_computed, Quantity.sub)),
    member("quantity_sub_int", "sub", _AND_INT, QUANTITY, partial(_computed, Quantity.sub)),
)
