"""Converts the configuration of smarter-device-manager to device sets.

That plugin offers a resource for each file that one of its regular expressions matches. A
DeviceClass has one resource name, so each file needs a set of its own.
"""

from __future__ import annotations

import itertools
import os
import re
from collections.abc import Iterator, Sequence
from glob import escape
from pathlib import Path
from typing import Any, Final

from dra_cli.inputs.device_plugins.result import Result, lowered

_PREFIX: Final = "smarter-devices/"
#: The device numbers that are assumed when file names are guessed from an expression.
_NUMBERS: Final = ("0", "1", "2", "3")
_NAMES_MAX: Final = 64
#: One atom of a regular expression (a class, group, escape or character), and its quantifier.
_TOKEN: Final = re.compile(r"(\[[^\]]+\]|\((?:\?:)?[^()]*\)|\\.|[^\\\[(])([*+?]|\{[\d,]+\})?")
_CHARACTERS: Final = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ_-./"


def convert(
    mappings: Sequence[dict[str, Any]], result: Result, text: str, dev: Path | None
) -> None:
    """Adds a set for each device file that is found or assumed to match an expression.

    ``text`` is the whole input: pods in it tell which resources are in use.
    """
    used = re.findall(rf"{_PREFIX}([\w.-]+)", text)
    for entry in map(lowered, mappings):
        if "devicematch" not in entry:
            continue
        pattern = str(entry["devicematch"])
        count = entry.get("nummaxdevices")
        subject = f"devicematch {pattern}"
        try:
            expression = re.compile(pattern.replace("[:digit:]", "0-9"))
        except re.error as error:
            result.leave_out(subject, f"it is not a valid expression: {error}")
            continue
        if pattern == "nvidia-gpu":
            result.leave_out(subject, "use a set with cdi for NVIDIA GPUs")
            continue
        if not count:
            result.leave_out(subject, "without nummaxdevices it offers nothing")
            continue
        guessed = list(itertools.islice(_likely_names(expression.pattern), _NAMES_MAX))
        exact = re.fullmatch(r"\^([\w/-]|\\\W)+\$", pattern)
        candidates = _files(dev) if dev and not exact else guessed
        candidates += [_file_of_resource(name, expression) for name in used]
        files = [name for name in dict.fromkeys(candidates) if name and expression.search(name)]
        if not files:
            result.leave_out(subject, "no file is known to match; name a node's folder with --dev")
        elif not exact:
            source = "found" if dev else "assumed"
            result.note(
                subject, f"{source} {', '.join(files)}; any other file needs a set of its own"
            )
        for file in files:
            resource = _PREFIX + file.replace("/", "_")
            values = {"nodes": [f"/dev/{escape(file)}"], "shares": count, "resourceName": resource}
            result.add(file, values)


def _file_of_resource(name: str, expression: re.Pattern[str]) -> str:
    """Returns the file behind a resource name, in which "_" may stand for the "/" of a path."""
    if expression.search(name):
        return name
    return name.replace("_", "/")


def _files(dev: Path) -> list[str]:
    entries = (Path(top, name) for top, folders, files in os.walk(dev) for name in folders + files)
    return sorted(str(path.relative_to(dev)) for path in entries)


def _likely_names(pattern: str) -> Iterator[str]:
    """Yields names that the pattern is likely to be meant for."""
    for branch in re.split(r"\|(?![^(]*\))", pattern):
        tokens = _TOKEN.findall(branch.removeprefix("^").removesuffix("$"))
        choices = [_choices(atom, repeat) for atom, repeat in tokens]
        for parts in itertools.product(*choices):
            name = "".join(parts)
            if not name.endswith("/"):
                # DRM render nodes are numbered from 128.
                yield re.sub(r"(?<=renderD)\d$", lambda match: str(128 + int(match[0])), name)


def _choices(atom: str, repeat: str) -> Sequence[str]:
    """Returns likely texts for one atom of a regular expression, given its quantifier."""
    if atom.startswith("("):
        texts = list(itertools.islice(_likely_names(atom[1:-1].removeprefix("?:")), _NAMES_MAX))
    elif atom == "." and repeat == "*":
        texts = ["", *_NUMBERS]
    elif atom == "." and repeat:
        texts = list(_NUMBERS)
    elif atom.startswith(("[", "\\")):
        try:
            texts = [character for character in _CHARACTERS if re.fullmatch(atom, character)]
        except re.error:
            return ()
        if repeat:
            texts = texts[: len(_NUMBERS)]
    else:
        texts = [atom]
    return ["", *texts] if repeat == "?" else texts
