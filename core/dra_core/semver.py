"""Semantic versions (semver.org 2.0.0) of device attributes and CEL expressions.

Kubernetes parses them with github.com/blang/semver/v4 v4.0.0, which limits each number to 2^64-1.
The API server accepts larger numbers in ``DeviceAttribute.version``, but CEL selectors then fail on
the device.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from functools import total_ordering
from typing import Final

from dra_core.errors import InvalidVersion, shorten

_NUMBER: Final = r"(?:0|[1-9][0-9]*+)"
_PRE: Final = rf"(?:[0-9]*+[A-Za-z-][0-9A-Za-z-]*+|{_NUMBER})"
_BUILD: Final = r"[0-9A-Za-z-]++"
# No possessive repetition of groups: if it fails, Python 3.11.2 keeps half of what it matched.
_TEXT: Final = re.compile(
    rf"({_NUMBER})\.({_NUMBER})\.({_NUMBER})"
    rf"(?:-({_PRE}(?:\.{_PRE})*))?(?:\+({_BUILD}(?:\.{_BUILD})*))?"
)
_REPORTED: Final = re.compile(
    r"[vV]?(?P<numbers>[0-9]++(?:\.[0-9]++)*)(?:-(?P<pre>[^+]++))?(?:\+(?P<build>.++))?"
)
_UINT64_MAX: Final = 2**64 - 1
_UINT64_DIGITS: Final = 20


def has_syntax(text: str) -> bool:
    """Returns whether the text is a semantic version, however large its numbers are."""
    return _TEXT.fullmatch(text) is not None


def from_reported(text: str) -> str:
    """Converts a version as hardware reports it. Returns any other text unchanged."""
    match = _REPORTED.fullmatch(text.strip())
    if match is None:
        return text
    numbers = _identifiers(match["numbers"])
    version = ".".join([*numbers, "0", "0"][:3])
    if match["pre"]:
        version += "-" + ".".join(_identifiers(match["pre"]))
    build = numbers[3:]
    if match["build"]:
        build.append(match["build"])
    if build:
        version += "+" + ".".join(build)
    return version if has_syntax(version) else text


def _identifiers(text: str) -> list[str]:
    """Splits text at its dots, and strips the leading zeros of numbers."""
    return [_without_zeros(part) if part.isdecimal() else part for part in text.split(".")]


@total_ordering
@dataclass(frozen=True, slots=True)
class SemVer:
    """A semantic version; comparisons ignore ``build``, as semver.org requires."""

    major: int
    minor: int
    patch: int
    #: The identifiers of the pre-release; numbers are of type int.
    pre: tuple[int | str, ...] = ()
    build: tuple[str, ...] = field(default=(), compare=False)

    @classmethod
    def parse(cls, text: str) -> SemVer:
        """Parses text like ``'1.2.3-rc.1+build.5'``. Raises InvalidVersion for other text."""
        match = _TEXT.fullmatch(text)
        if match is None:
            raise InvalidVersion(
                f"version {shorten(text, 40)} is not valid: write MAJOR.MINOR.PATCH without "
                "leading zeros, e.g. '1.2.3' or '1.2.3-rc.1'"
            )
        major, minor, patch = (_number(part, text) for part in match.group(1, 2, 3))
        pre = tuple(
            _number(part, text) if part.isdecimal() else part
            for part in (match[4].split(".") if match[4] else ())
        )
        return cls(major, minor, patch, pre, tuple(match[5].split(".")) if match[5] else ())

    @classmethod
    def parse_normalized(cls, text: str) -> SemVer:
        """Parses text like ``'v1.02'``, as ``semver(text, true)`` does in CEL."""
        parts = text.removeprefix("v").split(".", 2)
        numbers = [_without_zeros(part) for part in parts]
        if len(numbers) < 3 and ("+" in numbers[-1] or "-" in numbers[-1]):
            raise InvalidVersion(
                f"version {shorten(text, 40)} is not valid: a version with a '-' or '+' suffix "
                "needs all three numbers, e.g. '1.2.0-rc.1'"
            )
        numbers += ["0"] * (3 - len(numbers))
        return cls.parse(".".join(numbers))

    def __str__(self) -> str:
        pre = "-" + ".".join(map(str, self.pre)) if self.pre else ""
        build = "+" + ".".join(self.build) if self.build else ""
        return f"{self.major}.{self.minor}.{self.patch}{pre}{build}"

    def compare(self, other: SemVer) -> int:
        numbers = (self.major, self.minor, self.patch)
        others = (other.major, other.minor, other.patch)
        if numbers != others:
            return 1 if numbers > others else -1
        if self.pre == other.pre:
            return 0
        # A release comes after its pre-releases, a longer pre-release after a shorter one.
        if not self.pre or not other.pre:
            return -1 if self.pre else 1
        pairs = enumerate(zip(self.pre, other.pre, strict=False))
        shorter = min(len(self.pre), len(other.pre))
        place = next((place for place, (mine, its) in pairs if mine != its), shorter)
        left, right = _order(self.pre[place : place + 1]), _order(other.pre[place : place + 1])
        return 1 if left > right else -1

    def __lt__(self, other: SemVer) -> bool:
        return self.compare(other) < 0


def _order(pre: tuple[int | str, ...]) -> tuple[object, ...]:
    return tuple((0, part, "") if isinstance(part, int) else (1, 0, part) for part in pre)


def _without_zeros(part: str) -> str:
    """Strips leading zeros from a version part: ``'03-rc'`` becomes ``'3-rc'``."""
    if len(part) <= 1:
        return part
    bare = part.lstrip("0")
    return bare if bare[:1].isascii() and bare[:1].isdecimal() else "0" + bare


def _number(digits: str, text: str) -> int:
    number = int(digits) if len(digits) <= _UINT64_DIGITS else _UINT64_MAX + 1
    if number > _UINT64_MAX:
        raise InvalidVersion(
            f"version {shorten(text, 40)} is not valid: a number is larger than {_UINT64_MAX}"
        )
    return number
