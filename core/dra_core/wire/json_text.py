"""Reads any JSON that an API server can return.

An API server stores some values as a user has sent them: opaque parameters, ``data`` of a device's
status, and ``managedFields``. They can be 10,000 levels deep, and need not be valid Unicode. Python
would raise an error for the whole list or watch that contains such an object, so the text is
corrected before it is parsed. No field that decides about devices is affected.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final

#: Levels of objects and lists that are kept. Input files of ``dra`` have the same limit.
MAX_DEPTH: Final = 100
#: Stands in place of an object or list that is deeper.
CUT: Final = f"(cut: nested deeper than {MAX_DEPTH} levels)"

_AS_LISTS: Final = bytes.maketrans(b"{}", b"[]")
_NO_STRUCTURE: Final = bytes(set(range(256)) - set(b'[]{}"'))
#: Finds the next bracket outside of strings.
_BRACKET: Final = re.compile(rb'(?:[^][{}"]++|"(?:[^"\\]++|\\.)*+")*+([][{}])')
_SURROGATE: Final = re.compile(rb"\\u[dD][89a-fA-F]")
#: An escaped backslash or a UTF-16 pair, which stay; or else half of a pair.
_ESCAPE: Final = re.compile(rb"(?i)(\\\\|\\ud[89ab]..\\ud[c-f]..)|\\ud[89a-f]..")


def loads(content: bytes) -> Any:
    """Raises ValueError if the content is not JSON."""
    return json.loads(readable(content).decode())


def as_go_writes(value: Any) -> str:
    """Returns JSON that stays the same if the API server decodes and encodes it, floats aside."""
    text = json.dumps(value, sort_keys=True, separators=(",", ":"), ensure_ascii=False)
    return re.sub("[&<>\u2028\u2029]", lambda found: f"\\u{ord(found[0]):04x}", text)


def readable(content: bytes) -> bytes:
    """Cuts values that are too deep, and replaces invalid characters by U+FFFD, as Go does."""
    if not content.isascii():
        content = content.decode(errors="replace").encode()
    if _SURROGATE.search(content):
        content = _ESCAPE.sub(lambda found: found[1] or rb"\ufffd", content)
    return content if _is_shallow(content) else _cut(content)


def _is_shallow(content: bytes) -> bool:
    """All answers pass through here, so this has no loop over their characters or values."""
    if b"\\" in content:
        content = content.replace(b"\\\\", b"").replace(b'\\"', b"")
    marks = content.translate(_AS_LISTS, _NO_STRUCTURE).replace(b'""', b"")
    brackets = b"".join(marks.split(b'"')[::2])
    for _ in range(MAX_DEPTH):
        brackets = brackets.replace(b"[]", b"")  # the innermost level
        if not brackets:
            return True
    return False


def _cut(content: bytes) -> bytes:
    parts: list[bytes] = []
    depth = begin = position = 0
    while found := _BRACKET.match(content, position):
        position = found.end()
        if found[1] in b"[{":
            depth += 1
            if depth == MAX_DEPTH + 1:
                parts += [content[begin : position - 1], f'"{CUT}"'.encode()]
        else:
            depth -= 1
            if depth == MAX_DEPTH:
                begin = position
    if depth <= MAX_DEPTH:  # or the text ends within a value that was cut
        parts.append(content[begin:])
    return b"".join(parts)
