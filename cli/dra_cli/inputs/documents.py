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
from itertools import chain
from pathlib import Path
from typing import Any, BinaryIO, Final, NoReturn

from dra_cli import terminal
from dra_cli.inputs import yaml_values
from dra_cli.inputs.lines import Place
from dra_core.errors import InvalidValue
from dra_core.wire.versions import GROUP

MAX_DEPTH: Final = 100
STANDARD_INPUT: Final = "standard input"
_NESTED: Final = (dict, list)
_SUFFIXES: Final = (".yaml", ".yml", ".json")
_OF_TOOLS: Final = (".git", ".devcontainer", ".vscode", "node_modules")
#: Encodings by byte order mark, as in kubectl. Files without such a mark are UTF-8.
_ENCODINGS: Final = {
    codecs.BOM_UTF8: "utf-8",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
}


@dataclass(frozen=True, slots=True)
class Limits:
    """Limits on input: bytes per file, and values per document after YAML aliases are expanded."""

    size: int
    values: int


MANIFESTS: Final = Limits(64 * 2**20, 4_000_000)
#: For the output of ``kubectl get -o json``.
CLUSTER: Final = Limits(512 * 2**20, 50_000_000)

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
    limits: Limits = MANIFESTS,
    wanted: Callable[[Path], bool] = lambda _: True,
) -> Iterator[Document]:
    """Yields the Kubernetes objects in a file, a folder, or standard input (``-``).

    The items of a ``List`` or an array are yielded one by one. In a folder, YAML documents that are
    not objects are ignored. ``exclude`` contains patterns of paths to ignore, such as
    ``charts/*/ci``. A file is read only if it is ``wanted``.
    """
    if where == "-":
        # Without progress: it would garble what a user types, or a program before the pipe asks.
        yield from _parsed(STANDARD_INPUT, standard_input().read(limits.size + 1), report, limits)
    elif os.path.isdir(where):  # noqa: PTH112 - Path.is_dir() can raise
        files = sorted(_files(where, report, exclude))
        if not files:
            report(InvalidValue(f"{where}: contains no files with suffix {', '.join(_SUFFIXES)}"))
        for file in filter(wanted, files):
            yield from _file(file, report, limits, mixed=True)
    elif wanted(Path(where)):
        yield from _file(Path(where), report, limits)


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


def _file(
    path: Path, report: ErrorHandler, limits: Limits, *, mixed: bool = False
) -> Iterator[Document]:
    name = os.fsencode(path).decode(errors="backslashreplace")
    try:
        with terminal.progress(f"reading {name}"), path.open("rb") as file:
            content = file.read(limits.size + 1)
    except OSError as error:
        report(InvalidValue(f"{name}: {error.strerror}"))
    else:
        yield from _parsed(name, content, report, limits, mixed=mixed)


def _parsed(
    source: str, content: bytes, report: ErrorHandler, limits: Limits, *, mixed: bool = False
) -> Iterator[Document]:
    try:
        with terminal.progress(f"reading {source}"):
            found = list(yaml_values.values(_text(content, limits)))
    except InvalidValue as error:
        report(InvalidValue(f"{source}: {error}"))
        return
    for number, (value, text, line) in enumerate(found, start=1):
        name = source if len(found) == 1 else f"{source}, document {number}"
        if reason := str(value) if isinstance(value, InvalidValue) else _excess(value, limits):
            report(InvalidValue(f"{name}: {reason}"))
        elif isinstance(value, list) and (not value or any(map(_is_object, value))):
            for index, item in enumerate(value):  # as from `jq .items`
                place = Place(source, text, line).item(index, of="")
                yield from _objects(f"{name}, item {index}", item, place, report)
        elif isinstance(value, Mapping) or not mixed:
            yield from _objects(name, value, Place(source, text, line), report)


def _is_object(value: object) -> bool:
    return isinstance(value, Mapping) and {"apiVersion", "kind", "metadata"} <= value.keys()


def _text(content: bytes, limits: Limits) -> str:
    if len(content) > limits.size:
        raise InvalidValue(f"the file is larger than {limits.size // 2**20} MiB; split it")
    mark = next((mark for mark in _ENCODINGS if content.startswith(mark)), b"")
    try:
        return content[len(mark) :].decode(_ENCODINGS.get(mark, "utf-8"))
    except UnicodeDecodeError as error:
        encoding = error.encoding.upper()
        raise InvalidValue(f"the file is not valid {encoding} (byte {error.start})") from error


def _is_within(data: object, limits: Limits) -> bool:
    level: list[Any] = [data]
    count = 1
    for _ in range(MAX_DEPTH + 1):
        level = [value for value in level if isinstance(value, _NESTED)]
        count += sum(map(len, level))
        if not level or count > limits.values:
            return count <= limits.values
        level = list(chain.from_iterable(v.values() if isinstance(v, dict) else v for v in level))
    return False


def _excess(data: object, limits: Limits) -> str:
    """Returns an error message if a parsed document is too large or too deeply nested, else ""."""
    if _is_within(data, limits):
        return ""
    sizes: dict[int, int] = {}

    def size(value: object, depth: int) -> int:
        if not isinstance(value, _NESTED):
            return 1
        if depth > MAX_DEPTH:
            raise InvalidValue(f"the document is nested deeper than {MAX_DEPTH} levels")
        known = sizes.get(id(value))
        if known is None:
            sizes[id(value)] = 0
            parts = value.values() if isinstance(value, dict) else value
            known = sizes[id(value)] = 1 + sum(size(part, depth + 1) for part in parts)
        if not known:
            raise InvalidValue("the document contains a recursive YAML alias")
        return known

    try:
        size(data, 1)
    except InvalidValue as error:
        return str(error)
    return f"the document has more than {limits.values} values after expanding YAML aliases"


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
