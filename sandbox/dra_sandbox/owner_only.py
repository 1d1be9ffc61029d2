"""Decides whether a server on loopback may answer: only its owner's programs are served."""

from __future__ import annotations

import os
import re
import socket
import struct
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from aiohttp import web

Address = tuple[str, int]

_LOCAL_HOST: Final = re.compile(r"(127(\.\d{1,3}){3}|localhost|\[::1\])(:\d+)?", re.IGNORECASE)
#: The values of ``Sec-Fetch-Site`` for an address that the user has typed, and for its own pages.
_OWN_SITE: Final = ("none", "same-origin")

# Linux looks up one socket in microseconds through sock_diag(7). /proc/net/tcp takes milliseconds.
_NETLINK_SOCK_DIAG: Final = 4
_SOCK_DIAG_BY_FAMILY: Final = 20
_NLM_F_REQUEST: Final = 1
_TCP_LISTEN: Final = 10
_ANYWHERE: Final = ("0.0.0.0", 0)  # noqa: S104 - the remote address of a listener
_ALL_BITS: Final = 0xFFFFFFFF
#: ``nlmsghdr``: length, type, flags.
_HEADER: Final = struct.Struct("=IHH8x")
#: ``inet_diag_req_v2``: family, protocol, states, both ports, both addresses, cookie.
_REQUEST: Final = struct.Struct("=BB2xI4s16s16s4xII")
#: ``inet_diag_msg``: state, user, inode.
_ANSWER: Final = struct.Struct("=xB62xII")


def refusal_of(request: web.BaseRequest) -> str:
    """Returns :func:`refusal` for a request of aiohttp."""
    if request.transport is None:
        return "the connection is closed"
    client = request.transport.get_extra_info("peername")
    return refusal(request.headers, client, request.transport.get_extra_info("sockname"))


def refusal(headers: Mapping[str, str], client: Address, server: Address) -> str:
    """Returns why a request to a server on loopback is refused, or ""."""
    if not _LOCAL_HOST.fullmatch(headers.get("Host", "")):
        # After DNS rebinding, a web page's requests have its own host name.
        return "the Host header of the request must be one of: 127.0.0.1, localhost, [::1]"
    if reason := refusal_of_web_page(headers):
        return reason
    if _is_other_user(client, server):
        return (
            f"this sandbox serves only the user {os.geteuid()}, who has started it, and root; "
            "start your own with dra sandbox up"
        )
    return ""


def refusal_of_web_page(headers: Mapping[str, str]) -> str:
    """Returns a reason if a browser sends the request for another site, and otherwise ""."""
    own_origin = f"http://{headers.get('Host')}"
    has_own_origin = headers.get("Origin", own_origin) == own_origin
    if has_own_origin and headers.get("Sec-Fetch-Site", "none") in _OWN_SITE:
        return ""
    return "web pages may not use a sandbox; send the request without Origin and Sec-Fetch-Site"


class _Socket(NamedTuple):
    state: int
    user: int
    inode: int


def _is_other_user(client: Address, server: Address) -> bool:
    found = _look_up(client, server)
    # A closed socket has no inode, and shows root. For one that is gone, a listener may answer.
    if found and found.inode and found.state != _TCP_LISTEN:
        return found.user not in (0, os.geteuid())
    # If this system shows our own listener, the client has hung up, which hides its user.
    return _look_up(server, _ANYWHERE) is not None


def _look_up(local: Address, remote: Address) -> _Socket | None:
    """Returns the TCP socket with these addresses, or None if this system shows none."""
    if not hasattr(socket, "AF_NETLINK"):
        return None
    ports = struct.pack("!HH", local[1], remote[1])
    addresses = socket.inet_aton(local[0]), socket.inet_aton(remote[0])
    request = _REQUEST.pack(
        socket.AF_INET, socket.IPPROTO_TCP, _ALL_BITS, ports, *addresses, _ALL_BITS, _ALL_BITS
    )
    header = _HEADER.pack(_HEADER.size + _REQUEST.size, _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST)
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as kernel:
            kernel.send(header + request)
            answer = kernel.recv(4096, socket.MSG_DONTWAIT)
    except OSError:  # as in WSL 1
        return None
    _, kind, _ = _HEADER.unpack_from(answer)
    if kind != _SOCK_DIAG_BY_FAMILY:
        return None
    return _Socket(*_ANSWER.unpack_from(answer, _HEADER.size))
