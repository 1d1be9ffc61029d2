"""Syntax of Kubernetes names, label keys and label values, as apimachinery checks it."""

from __future__ import annotations

import re
from typing import Final

_LABEL: Final = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?")
_QUALIFIED: Final = re.compile(r"([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]")
_C_IDENTIFIER: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")


def is_dns_label(value: str) -> bool:
    return len(value) <= 63 and _LABEL.fullmatch(value) is not None


def is_dns_subdomain(value: str, limit: int = 253) -> bool:
    """Returns whether the value is a DNS subdomain of at most ``limit`` characters.

    Like the API server, allows more than 63 characters between two dots.
    """
    return 0 < len(value) <= limit and all(_LABEL.fullmatch(p) for p in value.split("."))


def is_c_identifier(value: str) -> bool:
    return _C_IDENTIFIER.fullmatch(value) is not None


def is_label_key(value: str) -> bool:
    domain, slash, name = value.rpartition("/")
    if slash and ("/" in domain or not is_dns_subdomain(domain)):
        return False
    return 0 < len(name) <= 63 and _QUALIFIED.fullmatch(name) is not None


def is_label_value(value: str) -> bool:
    return value == "" or (len(value) <= 63 and _QUALIFIED.fullmatch(value) is not None)
