"""Reads a file that a user has named, up to the limit for its kind."""

from __future__ import annotations

import contextlib
import errno
import io
import json
import os
import stat
from pathlib import Path
from typing import IO, Final

_PIECE: Final = 2**20


class FileTooLarge(OSError):
    def __init__(self, limit: int) -> None:
        super().__init__(errno.EFBIG, f"the file is larger than {limit // 2**20} MiB")


class NotText(OSError):
    def __init__(self, error: UnicodeDecodeError) -> None:
        problem = f"the file is not valid {error.encoding.upper()} (byte {error.start})"
        super().__init__(errno.EILSEQ, f"{problem}; save it as UTF-8")


def _content(file: IO[bytes], limit: int) -> bytearray:
    """Returns the content. Raises OSError, and FileTooLarge above ``limit`` bytes.

    It reads in pieces, because a single read would first reserve as much memory as the limit.
    """
    with contextlib.suppress(io.UnsupportedOperation):  # a stream in memory
        status = os.fstat(file.fileno())
        if stat.S_ISREG(status.st_mode) and status.st_size > limit:
            raise FileTooLarge(limit)
    content = bytearray()
    while True:
        piece = file.read(_PIECE)
        content += piece
        if len(content) > limit:
            raise FileTooLarge(limit)
        if len(piece) < _PIECE:  # at a terminal, another read would wait for more input
            return content


def text_of(file: IO[bytes], limit: int) -> str:
    """Returns all text of a stream. Raises OSError, which may be FileTooLarge or NotText.

    It reads UTF-8 with or without a byte order mark, and UTF-16 as PowerShell writes it.
    """
    content = _content(file, limit)
    try:
        return content.decode(json.detect_encoding(content))
    except UnicodeDecodeError as error:
        raise NotText(error) from None


def read_text(path: Path, limit: int) -> str:
    """Like :func:`text_of`."""
    with path.open("rb") as file:
        return text_of(file, limit)


def read(path: Path, limit: int) -> bytes:
    """Returns the bytes, for a format with its own rules. Raises OSError, such as FileTooLarge."""
    with path.open("rb") as file:
        return bytes(_content(file, limit))
