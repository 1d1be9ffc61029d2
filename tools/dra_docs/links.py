"""Finds links that lead nowhere: in Markdown files, and ``docs/…`` in all other files."""

from __future__ import annotations

import functools
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit

from markdown_it import MarkdownIt
from markdown_it.token import Token

_PARSER: Final = MarkdownIt("commonmark").enable("table")
#: Not after a slash, as in a URL. ``docs/adr/0003`` stands for the page with this number.
_MENTION: Final = re.compile(r"(?<![\w/.-])docs/([\w/-]+\.md(#[\w-]+)?|adr/\d{4})")


@functools.cache
def _tokens(page: Path) -> list[Token]:
    return _PARSER.parse(page.read_text())


def anchors(page: Path) -> set[str]:
    """Returns the anchors of the headings, as GitHub and the site make them."""
    tokens, found = _tokens(page), set()
    for index, token in enumerate(tokens):
        if token.type == "heading_open":
            title = "".join(part.content for part in tokens[index + 1].children or ())
            anchor = name = re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-")
            number = 0
            while anchor in found:
                number += 1
                anchor = f"{name}-{number}"
            found.add(anchor)
    return found


def targets(page: Path) -> Iterator[str]:
    """Yields the links and images of a page that do not lead to another host."""
    for token in _tokens(page):
        for part in token.children or ():
            target = part.attrGet("href") or part.attrGet("src")
            if isinstance(target, str) and not urlsplit(target).scheme:
                yield unquote(target)


def broken(file: Path, root: Path) -> Iterator[str]:
    if file.suffix == ".md":
        yield from (target for target in targets(file) if not _exists(target, file, file.parent))
        return
    for mention in _MENTION.finditer(file.read_text(errors="replace")):
        numbered = ".md" not in mention[0] and any(root.glob(f"{mention[0]}-*.md"))
        if not numbered and not _exists(mention[0], file, root):
            yield mention[0]


def _exists(target: str, page: Path, folder: Path) -> bool:
    name, _, anchor = target.partition("#")
    path = (folder / name).resolve() if name else page
    return path.exists() and (not anchor or (path.suffix == ".md" and anchor in anchors(path)))
