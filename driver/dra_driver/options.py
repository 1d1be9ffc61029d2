"""The settings that a driver declares, and which users set with ``--option``."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Generic, overload

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    # The default lets `Sequence[Option]` hold options of all types.
    Value_co = TypeVar("Value_co", covariant=True, default=object)
else:
    from typing import TypeVar

    Value_co = TypeVar("Value_co", covariant=True)


@dataclass(frozen=True)
class Option(Generic[Value_co]):
    """A setting of a driver, which users set with ``--option NAME=VALUE``.

    List it in the driver's ``OPTIONS``, and read its value with :meth:`Context.option`.
    """

    #: The ``NAME`` that users write.
    name: str
    #: The text that applies if the user does not set the option.
    default: str
    #: A short description of the option for ``--help``.
    help: str
    #: A function that converts the text to the option's value, such as ``int``, ``Path`` or
    #: :func:`parse_bool`. It must raise ``ValueError`` if the text is invalid. The user sees the
    #: error's message, for example "option count='x' of profile 'gpu' is not valid: expected a
    #: whole number from 0 to 10000".
    check: Callable[[str], Value_co] = str  # type: ignore[assignment]

    if TYPE_CHECKING:  # tells type checkers that the value is a string if `check` is left out

        @overload
        def __init__(self: Option[str], name: str, default: str, help: str) -> None: ...
        @overload
        def __init__(
            self, name: str, default: str, help: str, check: Callable[[str], Value_co]
        ) -> None: ...
        def __init__(self, name: str, default: str, help: str, check: object = str) -> None: ...  # noqa: A002


def parse_bool(text: str) -> bool:
    """Parses ``yes``, ``true`` or ``on``, and ``no``, ``false`` or ``off``, in any case.

    Raises ValueError for other text. Use it as the ``check`` of an :class:`Option`.
    """
    if text.lower() in ("yes", "true", "on"):
        return True
    if text.lower() in ("no", "false", "off"):
        return False
    raise ValueError("expected yes or no")
