"""The CEL functions for semantic versions, such as ``semver("1.2.3").major()``."""

from __future__ import annotations

from typing import Final

from dra_core.cel.celtypes import BOOL, INT, SEMVER, STRING
from dra_core.cel.errors import EvalError
from dra_core.cel.library.bounds import check_parsed
from dra_core.cel.library.signatures import Overload, accepts, member, ordering
from dra_core.cel.library.strconv import wrapped
from dra_core.cel.values import SemverValue, Value
from dra_core.errors import InvalidVersion
from dra_core.semver import SemVer


def _parse(text: str, normalize: Value = False) -> SemverValue:
    try:
        return SemverValue(_read(text, normalize))
    except InvalidVersion as error:
        raise EvalError(str(error)) from error


def _read(text: str, normalize: Value = False) -> SemVer:
    check_parsed(text)
    return SemVer.parse_normalized(text) if normalize else SemVer.parse(text)


def _compare(left: SemverValue, right: SemverValue) -> int:
    return left.version.compare(right.version)


_is_semver: Final = accepts(_read, InvalidVersion)

OVERLOADS: Final[tuple[Overload, ...]] = (
    Overload("string_to_semver", "semver", (STRING,), SEMVER, _parse),
    Overload("string_bool_to_semver", "semver", (STRING, BOOL), SEMVER, _parse),
    Overload("is_semver_string", "isSemver", (STRING,), BOOL, _is_semver),
    Overload("is_semver_string_bool", "isSemver", (STRING, BOOL), BOOL, _is_semver),
    *ordering("semver", SEMVER, _compare),
    member("semver_major", "major", (SEMVER,), INT, lambda value: wrapped(value.version.major)),
    member("semver_minor", "minor", (SEMVER,), INT, lambda value: wrapped(value.version.minor)),
    member("semver_patch", "patch", (SEMVER,), INT, lambda value: wrapped(value.version.patch)),
)
