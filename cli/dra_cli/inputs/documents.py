"""Reads Kubernetes objects from files, folders and standard input, with limits on their size.

An error in one file or document does not prevent reading the others.
"""

from __future__ import annotations

import codecs
import os
import stat
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO, Final, NoReturn

from dra_cli import terminal
from dra_cli.inputs import yaml_values
from dra_cli.inputs.lines import Place
from dra_core import input_limits
from dra_core.errors import InvalidValue
from dra_core.wire.versions import GROUP

STANDARD_INPUT: Final = "standard input"
_SUFFIXES: Final = (".yaml", ".yml", ".json")
_OF_TOOLS: Final = (".git", ".devcontainer", ".vscode", "node_modules")
#: Encodings by byte order mark, as in kubectl. Files without such a mark are UTF-8.
_ENCODINGS: Final = {
    codecs.BOM_UTF8: "utf-8",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
}

#: Called with an error that names the file or document.
ErrorHandler = Callable[[InvalidValue], None]


@dataclass(frozen=True, slots=True)
class Document:
    """A Kubernetes object in a file. ``source`` names the file and document for error messages."""

    source: str
    data: Mapping[str, Any]
    place: Place


def _raise(error: InvalidValue) -> NoReturn:
    raise error


def load(
    where: str,
    report: ErrorHandler = _raise,
    exclude: Sequence[str] = (),
    wanted: Callable[[Path], bool] = lambda _: True,
    report_in_folder: Callable[[Path, InvalidValue], None] | None = None,
) -> Iterator[Document]:
    """Yields the Kubernetes objects in a file, a folder, or standard input (``-``).

    The items of a ``List`` or an array are yielded one by one. In a folder, YAML documents that are
    not objects are ignored. ``exclude`` contains patterns of paths to ignore, such as
    ``charts/*/ci``. A file is read only if it is ``wanted``. Errors in the files of a folder go to
    ``report_in_folder``, if that is given.
    """
    if where == "-":
        # Without progress: it would garble what a user types, or a program before the pipe asks.
        yield from _parsed(STANDARD_INPUT, _text(standard_input()), report)
    elif os.path.isdir(where):  # noqa: PTH112 - Path.is_dir() can raise
        files = sorted(_files(where, report, exclude))
        if not files:
            report(InvalidValue(f"{where}: contains no files with suffix {', '.join(_SUFFIXES)}"))
        for file in filter(wanted, files):
            own_report = partial(report_in_folder, file) if report_in_folder else report
            yield from _file(file, own_report, mixed=True)
    elif wanted(Path(where)):
        yield from _file(Path(where), report)


def standard_input() -> BinaryIO:
    """Returns stdin as a binary stream. Raises InvalidValue if stdin is closed."""
    stream: BinaryIO | None = getattr(sys.stdin, "buffer", None)
    if stream is None:
        raise InvalidValue("standard input is closed; name a file instead of -")
    return stream


def _files(top: str, report: ErrorHandler, exclude: Sequence[str]) -> Iterator[Path]:
    def unreadable(error: OSError) -> None:
        report(InvalidValue(f"{error.filename}: {error.strerror}"))

    for folder, folders, names in os.walk(top, onerror=unreadable):
        inner = (Path(folder, name) for name in folders)
        folders[:] = [p.name for p in inner if not _excluded(p, exclude) and not _is_foreign(p)]
        for path in (Path(folder, name) for name in names):
            wanted = path.suffix in _SUFFIXES and not _excluded(path, exclude)
            if wanted and not _is_special(path):
                yield path


def _is_foreign(folder: Path) -> bool:
    """Returns whether a folder belongs to a tool, or holds the packages of others."""
    mark = "modules.txt" if folder.name == "vendor" else "pyvenv.cfg"  # of Go, of Python
    return folder.name in _OF_TOOLS or os.path.lexists(folder / mark)


def _is_special(path: Path) -> bool:
    """Returns whether the file is a pipe, socket or device, which could block its reader."""
    try:
        return not stat.S_ISREG(path.stat().st_mode)
    except OSError:
        return False  # reading it reports the error


def _excluded(path: Path, patterns: Sequence[str]) -> bool:
    plain = (pattern.removeprefix("**/").removesuffix("/**") for pattern in patterns)
    return any(path.match(pattern) for pattern in plain if Path(pattern).parts)


def _file(path: Path, report: ErrorHandler, *, mixed: bool = False) -> Iterator[Document]:
    name = os.fsencode(path).decode(errors="backslashreplace")
    try:
        with terminal.progress(f"reading {name}"), path.open("rb") as file:
            content = _text(file)
    except OSError as error:
        report(InvalidValue(f"{name}: {error.strerror}"))
    else:
        yield from _parsed(name, content, report, mixed=mixed)


def _parsed(
    source: str, content: str | InvalidValue, report: ErrorHandler, *, mixed: bool = False
) -> Iterator[Document]:
    if isinstance(content, InvalidValue):
        report(InvalidValue(f"{source}: {content}"))
        return
    with terminal.progress(f"reading {source}"):
        found = list(yaml_values.values(content, input_limits.MAX_VALUES))
    for number, (value, text, line, has_aliases) in enumerate(found, start=1):
        name = source if len(found) == 1 else f"{source}, document {number}"
        if isinstance(value, InvalidValue):
            report(InvalidValue(f"{name}: {value}"))
        elif reason := input_limits.excess(value, has_aliases=has_aliases):
            report(InvalidValue(f"{name}: {reason}"))
        elif isinstance(value, list) and (not value or any(map(_is_object, value))):
            for index, item in enumerate(value):  # as from `jq .items`
                place = Place(source, text, line).item(index, of="")
                yield from _objects(f"{name}, item {index}", item, place, report)
        elif isinstance(value, Mapping) or not mixed:
            yield from _objects(name, value, Place(source, text, line), report)


def _is_object(value: object) -> bool:
    return isinstance(value, Mapping) and {"apiVersion", "kind", "metadata"} <= value.keys()


def _text(file: BinaryIO) -> str | InvalidValue:
    content = file.read(input_limits.MAX_SIZE + 1)
    if reason := input_limits.excess_size(len(content)):
        return InvalidValue(reason)
    mark = next((mark for mark in _ENCODINGS if content.startswith(mark)), b"")
    try:
        return content[len(mark) :].decode(_ENCODINGS.get(mark, "utf-8"))
    except UnicodeDecodeError as error:
        encoding = error.encoding.upper()
        return InvalidValue(f"the file is not valid {encoding} (byte {error.start})")


def _objects(source: str, data: object, place: Place, report: ErrorHandler) -> Iterator[Document]:
    if not isinstance(data, Mapping) or not all(isinstance(key, str) for key in data):
        report(InvalidValue(f"{source}: the content is not a Kubernetes object"))
        return
    kind, items = str(data.get("kind")), data.get("items")
    is_dra = str(data.get("apiVersion")).startswith(f"{GROUP}/")
    is_list = kind == "List" or (is_dra and kind.endswith("List"))
    # A custom resource can also have such a name.
    of_values = isinstance(items, list) and items and not any(isinstance(i, Mapping) for i in items)
    if kind.endswith("List") and isinstance(items, list) and (is_list or not of_values):
        for number, item in enumerate(items):
            if is_list or isinstance(item, Mapping):  # others may be custom resources
                name = f"{source}, item {number}"
                yield from _objects(name, _typed(item, data), place.item(number), report)
    elif is_list:
        report(InvalidValue(f"{source}: a {kind} must have a list of items"))
    else:
        yield Document(source, data, place)


def _typed(item: object, of: Mapping[str, Any]) -> object:
    """Adds ``kind`` and ``apiVersion`` to an item of a list such as a ResourceSliceList."""
    kind = of.get("kind")
    if not isinstance(item, Mapping) or not isinstance(kind, str) or kind == "List":
        return item
    return {"kind": kind.removesuffix("List"), "apiVersion": of.get("apiVersion"), **item}
