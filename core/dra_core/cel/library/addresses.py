"""The CEL functions for IP addresses and networks, such as ``ip()`` and ``cidr()``.

Kubernetes rejects zones (``fe80::1%eth0``) and IPv4 addresses mapped to IPv6 (``::ffff:1.2.3.4``).
A network keeps the host bits of its address: ``cidr("10.0.0.1/8").ip()`` is ``10.0.0.1``.
"""

from __future__ import annotations

import ipaddress
import re
from dataclasses import dataclass
from typing import ClassVar, Final

from dra_core.cel import celtypes
from dra_core.cel.celtypes import BOOL, CIDR, INT, IP, STRING, Type
from dra_core.cel.errors import EvalError
from dra_core.cel.library.bounds import check_parsed
from dra_core.cel.library.signatures import Overload, accepts, member
from dra_core.cel.values import register_equality

_BITS: Final = {4: 32, 6: 128}
_MAPPED: Final = 0xFFFF
_PREFIX_LENGTH: Final = re.compile(r"0|[1-9][0-9]{0,2}", re.ASCII)


@dataclass(frozen=True, slots=True)
class IpValue:
    cel_type: ClassVar[Type] = celtypes.IP
    family: int
    number: int

    @property
    def cel_size(self) -> int:
        return _BITS[self.family] // 8

    def __str__(self) -> str:
        return str(_python(self))


@dataclass(frozen=True, slots=True)
class CidrValue:
    cel_type: ClassVar[Type] = celtypes.CIDR
    address: IpValue
    length: int

    @property
    def cel_size(self) -> int:
        return (self.length + 7) // 8

    def __str__(self) -> str:
        return f"{self.address}/{self.length}"

    def network(self, address: IpValue) -> int:
        return address.number >> (_BITS[self.address.family] - self.length)


def _python(value: IpValue) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    if value.family == 4:
        return ipaddress.IPv4Address(value.number)
    return ipaddress.IPv6Address(value.number)


def parse_ip(text: str) -> IpValue:
    """Parses an IPv4 or IPv6 address. Raises ``EvalError`` if the text is invalid."""
    check_parsed(text)
    try:
        address = ipaddress.ip_address(text)
    except ValueError as error:
        raise EvalError(f"{text!r} is not a valid IP address") from error
    if "%" in text:
        raise EvalError(f"IP address {text!r} must not have a zone such as %eth0")
    number = int(address)
    if address.version == 6 and number >> 32 == _MAPPED:
        raise EvalError(f"IPv4-mapped IPv6 address {text!r} is not allowed")
    return IpValue(address.version, number)


def parse_cidr(text: str) -> CidrValue:
    """Parses a network such as ``10.0.0.0/8``. Raises ``EvalError`` if the text is invalid."""
    host, slash, length = text.rpartition("/")
    if not slash or _PREFIX_LENGTH.fullmatch(length) is None:
        raise EvalError(f"{text!r} is not a network in CIDR notation, such as 10.0.0.0/8")
    address = parse_ip(host)
    if int(length) > _BITS[address.family]:
        raise EvalError(f"the prefix length of the network {text!r} is too large")
    return CidrValue(address, int(length))


def _is_canonical(text: str) -> bool:
    return str(parse_ip(text)) == text


# -- addresses --


def _starts(address: IpValue, *prefixes: tuple[int, int, int]) -> bool:
    return any(
        address.family == family and address.number >> (_BITS[family] - length) == value
        for family, length, value in prefixes
    )


def _is_unspecified(address: IpValue) -> bool:
    return address.number == 0


def _is_loopback(address: IpValue) -> bool:
    return _starts(address, (4, 8, 127), (6, 128, 1))


def _is_multicast(address: IpValue) -> bool:
    return _starts(address, (4, 4, 0xE), (6, 8, 0xFF))


def _is_link_local_multicast(address: IpValue) -> bool:
    if address.family == 4:
        return _starts(address, (4, 24, 0xE00000))
    return _is_multicast(address) and address.number >> 112 & 0xF == 2


def _is_link_local_unicast(address: IpValue) -> bool:
    return _starts(address, (4, 16, 0xA9FE), (6, 10, 0x3FA))


def _is_global_unicast(address: IpValue) -> bool:
    """Implements the CEL function ``isGlobalUnicast``. Private addresses count as global."""
    if _is_unspecified(address) or address == _BROADCAST:
        return False
    return not (_is_loopback(address) or _is_multicast(address) or _is_link_local_unicast(address))


_BROADCAST: Final = IpValue(4, 0xFFFFFFFF)


# -- networks --


def _contains_ip(network: CidrValue, address: IpValue) -> bool:
    if network.address.family != address.family:
        return False
    return network.network(network.address) == network.network(address)


def _contains_cidr(network: CidrValue, other: CidrValue) -> bool:
    return network.length <= other.length and _contains_ip(network, other.address)


def _contains_ip_text(network: CidrValue, text: str) -> bool:
    return _contains_ip(network, parse_ip(text))


def _contains_cidr_text(network: CidrValue, text: str) -> bool:
    return _contains_cidr(network, parse_cidr(text))


def _masked(network: CidrValue) -> CidrValue:
    free = _BITS[network.address.family] - network.length
    number = network.address.number >> free << free
    return CidrValue(IpValue(network.address.family, number), network.length)


register_equality(IpValue)
register_equality(CidrValue)

OVERLOADS: Final[tuple[Overload, ...]] = (
    Overload("string_to_ip", "ip", (STRING,), IP, parse_ip),
    member("ip_family", "family", (IP,), INT, lambda address: address.family),
    Overload("ip_is_canonical", "ip.isCanonical", (STRING,), BOOL, _is_canonical),
    member("ip_is_unspecified", "isUnspecified", (IP,), BOOL, _is_unspecified),
    member("ip_is_loopback", "isLoopback", (IP,), BOOL, _is_loopback),
    member(
        "ip_is_link_local_multicast", "isLinkLocalMulticast", (IP,), BOOL, _is_link_local_multicast
    ),
    member("ip_is_link_local_unicast", "isLinkLocalUnicast", (IP,), BOOL, _is_link_local_unicast),
    member("ip_is_global_unicast", "isGlobalUnicast", (IP,), BOOL, _is_global_unicast),
    Overload("is_ip", "isIP", (STRING,), BOOL, accepts(parse_ip, EvalError)),
    Overload("ip_to_string", "string", (IP,), STRING, str),
    Overload("string_to_cidr", "cidr", (STRING,), CIDR, parse_cidr),
    member("cidr_contains_ip_string", "containsIP", (CIDR, STRING), BOOL, _contains_ip_text),
    member("cidr_contains_ip_ip", "containsIP", (CIDR, IP), BOOL, _contains_ip),
    member("cidr_contains_cidr_string", "containsCIDR", (CIDR, STRING), BOOL, _contains_cidr_text),
    member("cidr_contains_cidr", "containsCIDR", (CIDR, CIDR), BOOL, _contains_cidr),
    member("cidr_ip", "ip", (CIDR,), IP, lambda network: network.address),
    member("cidr_prefix_length", "prefixLength", (CIDR,), INT, lambda network: network.length),
    member("cidr_masked", "masked", (CIDR,), CIDR, _masked),
    Overload("is_cidr", "isCIDR", (STRING,), BOOL, accepts(parse_cidr, EvalError)),
    Overload("cidr_to_string", "string", (CIDR,), STRING, str),
)
SINCE_1_38: Final = (
    member("cidr_is_mask", "isMask", (CIDR,), BOOL, lambda network: network == _masked(network)),
)
