"""Rules for names in resource.k8s.io objects. Lengths are in bytes, as on the API server."""

from __future__ import annotations

import re
from typing import Final

from dra_core.formats import (
    is_c_identifier,
    is_dns_label,
    is_dns_subdomain,
    is_label_key,
    is_label_value,
)
from dra_core.validation.problems import Path, Problem, invalid, required, too_long

DRIVER_MAX: Final = 63
ID_MAX: Final = 32
POOL_MAX: Final = 253
#: Bytes of the longest ``domain/identifier``; field paths shorten longer keys in the middle.
KEY_MAX: Final = DRIVER_MAX + 1 + ID_MAX

_UUID: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_LABEL_RULE: Final = "is not a valid DNS label: use at most 63 of a-z, 0-9 and '-', e.g. 'gpu-0'"
_SUBDOMAIN_RULE: Final = (
    "is not a valid DNS subdomain: use DNS labels joined by dots, e.g. 'node-1.example'"
)
_KEY_RULE: Final = (
    "is not a valid label key: use 'name' or 'domain/name', with a name of at most 63 characters"
)


def size(text: str) -> int:
    """Returns the length in bytes of UTF-8. Accepts lone surrogates, which JSON can contain."""
    return len(text.encode(errors="surrogatepass"))


def dns_label(value: str, path: Path) -> list[Problem]:
    return [] if is_dns_label(value) else [invalid(path, value, _LABEL_RULE)]


def dns_subdomain(value: str, path: Path) -> list[Problem]:
    return [] if is_dns_subdomain(value) else [invalid(path, value, _SUBDOMAIN_RULE)]


def class_name(value: str, path: Path) -> list[Problem]:
    return dns_subdomain(value, path) if value else [required(path, "must name a DeviceClass")]


def share_id(value: str, path: Path) -> list[Problem]:
    rule = "is not a UUID in lower case"
    return [] if _UUID.fullmatch(value) else [invalid(path, value, rule)]


def driver_name(value: str, path: Path) -> list[Problem]:
    """Validates a driver name. Allows upper case, as the API server does."""
    if not value:
        return [required(path, "must be set to the driver's name, e.g. 'gpu.example.com'")]
    found = [too_long(path, DRIVER_MAX)] if size(value) > DRIVER_MAX else []
    if not is_dns_subdomain(value.lower()):
        found.append(invalid(path, value, _SUBDOMAIN_RULE))
    return found


def pool_name(value: str, path: Path) -> list[Problem]:
    if not value:
        return [required(path, "must be set to the name of the pool")]
    found = [too_long(path, POOL_MAX)] if size(value) > POOL_MAX else []
    if not all(is_dns_subdomain(part) for part in value.split("/")):
        rule = "is not a valid pool name: use DNS subdomains joined by '/'"
        found.append(invalid(path, value, rule))
    return found


def label_key(value: str, path: Path) -> list[Problem]:
    return [] if is_label_key(value) else [invalid(path, value, _KEY_RULE)]


def label_value(value: str, path: Path) -> list[Problem]:
    rule = "is not a valid label value: use at most 63 letters, digits, '-', '_' and '.'"
    return [] if is_label_value(value) else [invalid(path, value, rule)]


def c_identifier(value: str, path: Path) -> list[Problem]:
    found = [too_long(path, ID_MAX)] if size(value) > ID_MAX else []
    if not is_c_identifier(value):
        rule = "is not a valid C identifier: use a letter or '_', then letters, digits and '_'"
        found.append(invalid(path, value, rule))
    return found


def qualified_name(value: str, path: Path) -> list[Problem]:
    """Validates the name of an attribute or capacity: ``identifier`` or ``domain/identifier``.

    Accepts any text with more than one '/', as the API server does.
    """
    parts = value.split("/")
    if len(parts) == 1:
        return c_identifier(value, path)
    if len(parts) > 2:
        return []
    domain, name = parts
    found = driver_name(domain, path) if domain else [invalid(path, value, "needs a domain")]
    return [*found, *(c_identifier(name, path) if name else [invalid(path, value, "needs a name")])]


def fully_qualified_name(value: str, path: Path) -> list[Problem]:
    found = qualified_name(value, path)
    if "/" not in value:
        found.append(invalid(path, value, "needs a domain: write 'domain/name'"))
    return found


def lower_case_qualified_name(value: str, path: Path) -> list[Problem]:
    found = fully_qualified_name(value, path)
    domain, slash, _ = value.partition("/")
    if slash and value.count("/") == 1 and domain and domain != domain.lower():
        found.append(invalid(path, value, "must have its domain in lower case"))
    return found


def shown_key(key: str) -> str:
    """Returns a map key as field paths show it: long keys are cut in the middle."""
    raw = key.encode(errors="surrogatepass")
    if len(raw) <= KEY_MAX:
        return key
    room = KEY_MAX - 3
    cut = raw[: (room + 1) // 2] + b"..." + raw[len(raw) - room // 2 :]
    return cut.decode(errors="replace")
