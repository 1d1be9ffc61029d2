"""Reads Kubernetes objects from files, folders and standard input, with limits on their size.

An error in one file or document does not prevent reading the others.
"""

from __future__ import annotations

import os
import re
import stat
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final

import click

from dra_cli import terminal
from dra_cli.inputs import nulls
from dra_core.errors import InvalidValue
from dra_service.manifests import reader
from dra_service.manifests.reader import Document, DuplicateHandler, ErrorHandler
from dra_service.manifests.yaml_values import DuplicateKey

__all__ = [
    "STANDARD_INPUT",
    "Document",
    "ErrorHandler",
    "described_inputs",
    "load",
    "read_again",
    "standard_input",
    "were_read",
]

STANDARD_INPUT: Final = "standard input"
_SUFFIXES: Final = (".yaml", ".yml", ".json")
_TOOL_FOLDERS: Final = (".git", ".devcontainer", ".vscode", "node_modules")
#: The key of the command's inputs in the ``meta`` of click's context.
_INPUTS: Final = f"{__name__}.inputs"
#: The first two lines that ``kubectl describe`` prints for an object, with their aligned values.
_DESCRIBED: Final = re.compile(
    r"^Name: {2,}\S+\r?\n(Namespace|Labels|Roles|API Version):", re.MULTILINE
)
#: Those lines are sought in this many characters, since a copy may begin with the command.
_BEGINNING: Final = 1000


@dataclass(frozen=True, slots=True)
class _Input:
    """A file that the command has read. Of a pipe, which cannot be read again, it has the text."""

    name: str
    content: Path | str | InvalidValue
    #: Whether it is the output of ``kubectl describe``.
    is_described: bool


def _is_described(content: str | InvalidValue) -> bool:
    return isinstance(content, str) and bool(_DESCRIBED.search(content, 0, _BEGINNING))


def _print_duplicate(file: str, duplicate: DuplicateKey) -> None:
    terminal.notice(f"{file}:{duplicate.line}: warning: {duplicate.message}")


def load(
    where: str,
    report: ErrorHandler = reader.raise_error,
    exclude: Sequence[str] = (),
    wanted: Callable[[Path], bool] = lambda _: True,
    report_in_folder: Callable[[Path, InvalidValue], None] | None = None,
    *,
    warn: DuplicateHandler = _print_duplicate,
) -> Iterator[Document]:
    """Yields the Kubernetes objects in a file, a folder, or standard input (``-``).

    The items of a ``List`` or an array are yielded one by one. In a folder, YAML documents that are
    not objects are ignored. ``exclude`` contains patterns of paths to ignore, such as
    ``charts/*/ci``. A file is read only if it is ``wanted``. Errors in the files of a folder go to
    ``report_in_folder``, if that is given. The objects come without their null fields.
    """
    if where == "-":
        # Show no progress while waiting for input. It would garble the user's typing, or a prompt
        # from an earlier program in the pipeline.
        content = reader.decode(standard_input())
        _inputs().append(_Input(STANDARD_INPUT, content, _is_described(content)))
        with terminal.progress(f"reading {STANDARD_INPUT}"):
            documents = reader.parse(STANDARD_INPUT, content, report, warn)
        yield from nulls.drop_from_all(documents)
    elif os.path.isdir(where):  # noqa: PTH112 - Path.is_dir() can raise
        files = sorted(_manifest_files(where, report, exclude))
        if not files:
            report(InvalidValue(f"{where}: contains no files with suffix {', '.join(_SUFFIXES)}"))
        for file in filter(wanted, files):
            report_for_file = partial(report_in_folder, file) if report_in_folder else report
            yield from _read_file(file, report_for_file, warn, mixed=True)
    elif wanted(Path(where)):
        yield from _read_file(Path(where), report, warn)


def _inputs() -> list[_Input]:
    """Returns the list of files that the running command has read."""
    context = click.get_current_context(silent=True)
    inputs: list[_Input] = context.meta.setdefault(_INPUTS, []) if context else []
    return inputs


def were_read() -> bool:
    """Returns whether the running command has loaded any file."""
    return bool(_inputs())


def described_inputs() -> list[str]:
    """Returns the names of the loaded files that hold the output of ``kubectl describe``."""
    return [item.name for item in _inputs() if item.is_described]


def read_again() -> Iterator[Document]:
    """Yields the objects that the running command has loaded so far, and reports nothing."""
    for item in dict.fromkeys(_inputs()):
        content = item.content
        if isinstance(content, Path):
            try:
                with content.open("rb") as file:
                    content = reader.decode(file)
            except OSError:
                continue
        yield from reader.parse(item.name, content, lambda _: None, lambda *_: None)


def standard_input() -> BinaryIO:
    """Returns stdin as a binary stream. Raises InvalidValue if stdin is closed."""
    stream: BinaryIO | None = getattr(sys.stdin, "buffer", None)
    if stream is None:
        raise InvalidValue("standard input is closed; name a file instead of -")
    return stream


def _manifest_files(top: str, report: ErrorHandler, exclude: Sequence[str]) -> Iterator[Path]:
    def unreadable(error: OSError) -> None:
        report(InvalidValue(f"{error.filename}: {error.strerror}"))

    for folder, folders, names in os.walk(top, onerror=unreadable):
        subfolders = (Path(folder, name) for name in folders)
        folders[:] = [
            p.name for p in subfolders if not _excluded(p, exclude) and not _is_foreign(p)
        ]
        for path in (Path(folder, name) for name in names):
            wanted = path.suffix in _SUFFIXES and not _excluded(path, exclude)
            if wanted and not _is_special(path):
                yield path


def _is_foreign(folder: Path) -> bool:
    """Returns whether a folder belongs to a tool, or holds third-party packages."""
    # These files mark vendored Go modules and a Python virtual environment.
    mark = "modules.txt" if folder.name == "vendor" else "pyvenv.cfg"
    return folder.name in _TOOL_FOLDERS or os.path.lexists(folder / mark)


def _is_special(path: Path) -> bool:
    """Returns whether the file is a pipe, socket or device, which could block its reader."""
    try:
        return not stat.S_ISREG(path.stat().st_mode)
    except OSError:
        return False  # reading it reports the error


def _excluded(path: Path, patterns: Sequence[str]) -> bool:
    plain = (pattern.removeprefix("**/").removesuffix("/**") for pattern in patterns)
    return any(path.match(pattern) for pattern in plain if Path(pattern).parts)


def _read_file(
    path: Path, report: ErrorHandler, warn: DuplicateHandler, *, mixed: bool = False
) -> Iterator[Document]:
    """Yields a file's objects. With ``mixed``, documents that are not objects are ignored."""
    name = os.fsencode(path).decode(errors="backslashreplace")
    try:
        with terminal.progress(f"reading {name}"), path.open("rb") as file:
            content = reader.decode(file)
            kept = content if _is_special(path) else path
            _inputs().append(_Input(name, kept, _is_described(content)))
            documents = reader.parse(name, content, report, warn, mixed=mixed)
    except OSError as error:
        report(InvalidValue(f"{name}: {error.strerror}"))
    else:
        yield from nulls.drop_from_all(documents)
