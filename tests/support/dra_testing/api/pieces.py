"""Cuts input into pieces, as a network or a pipe may."""

import io
import json


def cuts(data):
    """Yields the data whole, byte by byte, and in two pieces for each place of a cut."""
    yield [data]
    yield single_bytes(data)
    for at in range(1, len(data)):
        yield [data[:at], data[at:]]


def single_bytes(data):
    return [bytes([byte]) for byte in data]


def json_lines(*items):
    """Leaves characters unescaped, so that a cut can fall inside one."""
    return "".join(json.dumps(item, ensure_ascii=False) + "\n" for item in items).encode()


class Stream(io.RawIOBase):
    """Each read returns one piece, or raises it if it is an exception."""

    def __init__(self, pieces):
        self._pieces = iter(pieces)

    def read(self, _size=-1):
        piece = next(self._pieces, b"")
        if isinstance(piece, Exception):
            raise piece
        return piece

    read1 = read
