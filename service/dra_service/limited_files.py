"""Reads a file that a user has named, up to the limit for its kind."""

from __future__ import annotations

import contextlib
import errno
import io
import os
import stat
from pathlib import Path
from typing import IO, Final

_PIECE: Final = 2**20


class FileTooLarge(OSError):
    def __init__(self, limit: int) -> None:
        super().__init__(errno.EFBIG, f"the file is larger than {limit // 2**20} MiB")


def read_stream(file: IO[bytes], limit: int) -> bytearray:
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


def read(path: Path, limit: int) -> bytes:
    """Like :func:`read_stream`."""
    with path.open("rb") as file:
        return bytes(read_stream(file, limit))
