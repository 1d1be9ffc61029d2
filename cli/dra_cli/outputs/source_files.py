"""The files with which dragoman is built and installed, laid out as in its repository.

A wheel has them in the folder ``shipped`` beside this module, except for the Python packages, which
are taken from where they are installed. So it does not matter how dragoman was installed.

Tests and most tools are not among these files. So the settings and targets for them are left out,
and a link to one of them becomes plain text.
"""

from __future__ import annotations

import posixpath
import re
import tomllib
from collections.abc import Collection
from pathlib import Path, PurePosixPath
from typing import Final

from dra_core.errors import StorageError

_SHIPPED: Final = Path(__file__).with_name("shipped")
_SITE_PACKAGES: Final = Path(__file__).parents[2]
_CHECKOUT: Final = Path(__file__).parents[3]
#: The Makefile and pyproject.toml are cut off at this heading.
_ONLY_FOR_A_CHECKOUT: Final = b"\n# == Only for a checkout"
#: A link in Markdown to a file, and not to a URL.
_LINK: Final = re.compile(rb"\[(?P<text>[^\[\]]+)\]\((?P<path>[\w./-]+)(#[\w-]+)?\)")


def is_available() -> bool:
    """Returns whether this installation has the files. The container image has only programs."""
    return _SHIPPED.is_dir() or (_CHECKOUT / "manifests" / "chart").is_dir()


def files() -> dict[str, bytes]:
    """Returns the content of each file by its path. Raises StorageError."""
    if not is_available():
        raise StorageError(
            "this installation of dragoman has no manifests, as in its container image; "
            "install the package with pip"
        )
    try:
        contents = {path: file.read_bytes() for path, file in _locations().items()}
    except OSError as error:
        raise StorageError(
            f"cannot read {error.filename}: {error.strerror}; install dragoman again"
        ) from error
    for path in ("Makefile", "pyproject.toml"):
        contents[path] = contents[path].partition(_ONLY_FOR_A_CHECKOUT)[0]
    present = contents.keys() | {
        str(folder) for path in contents for folder in PurePosixPath(path).parents
    }
    for path, content in contents.items():
        if path.endswith(".md"):
            contents[path] = _without_dead_links(content, posixpath.dirname(path), present)
    return contents


def _without_dead_links(page: bytes, folder: str, present: Collection[str]) -> bytes:
    def replacement(link: re.Match[bytes]) -> bytes:
        target = posixpath.normpath(posixpath.join(folder, link["path"].decode()))
        return link[0] if target in present else link["text"]

    return _LINK.sub(replacement, page)


def _locations() -> dict[str, Path]:
    """Returns where each file is on this machine, by its path in the repository."""
    is_wheel = _SHIPPED.is_dir()
    root = _SHIPPED if is_wheel else _CHECKOUT
    project = tomllib.loads((root / "pyproject.toml").read_text("utf-8"))
    wheel = project["tool"]["hatch"]["build"]["targets"]["wheel"]
    locations: dict[str, Path] = {}
    for pattern in wheel["hooks"]["custom"]["files"]:
        # A pattern without matches is kept as a path, so that files() reports it as missing.
        for path in sorted(root.glob(pattern)) or [root / pattern]:
            locations |= _files_below(path, path.relative_to(root).as_posix())
    for name in wheel["packages"]:
        package = _SITE_PACKAGES / Path(name).name if is_wheel else root / name
        locations |= _files_below(package, name)
    return locations


def _files_below(source: Path, name: str) -> dict[str, Path]:
    if not source.is_dir():
        return {name: source}
    locations: dict[str, Path] = {}
    for entry in sorted(source.iterdir()):
        if entry.name != "__pycache__" and entry != _SHIPPED:
            locations |= _files_below(entry, f"{name}/{entry.name}")
    return locations
