"""The CEL functions for URLs, such as ``url("https://example.com").getHost()``.

A URL must have a scheme or start with ``/``. If an escape such as ``%ff`` is not valid UTF-8, it
becomes U+FFFD here, while Kubernetes keeps the byte.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from typing import ClassVar, Final

from dra_core.cel import celtypes
from dra_core.cel.celtypes import BOOL, STRING, URL, Type, list_of, map_of
from dra_core.cel.errors import EvalError
from dra_core.cel.library import url_syntax
from dra_core.cel.library.bounds import check_parsed
from dra_core.cel.library.signatures import Overload, accepts, member
from dra_core.cel.library.url_syntax import BadUrl, Url, shown
from dra_core.cel.values import Map, register_equality


@dataclass(frozen=True, eq=False)
class UrlValue:
    cel_type: ClassVar[Type] = celtypes.URL
    url: Url

    @cached_property
    def query(self) -> Map:
        found: dict[str, list[str]] = {}
        for key, item in url_syntax.query(self.url.raw_query):
            found.setdefault(key, []).append(shown(item))
        return Map.of((shown(key), items) for key, items in found.items())


def parse_request(text: str) -> Url:
    """Parses a URL like Go's ``ParseRequestURI``: ``#`` is not special. Raises ``BadUrl``."""
    check_parsed(text)
    return url_syntax.parse(_bytes(text), absolute=True)


def _url(text: str) -> UrlValue:
    try:
        parse_request(text)
        return UrlValue(url_syntax.parse_with_fragment(_bytes(text)))
    except BadUrl as error:
        raise EvalError(f"cannot parse the string as a URL: {error}") from error


def _bytes(text: str) -> str:
    return text.encode().decode("latin-1")


register_equality(UrlValue, lambda left, right: str(left.url) == str(right.url))


def _part(identifier: str, function: str, part: Callable[[Url], str]) -> Overload:
    def of(value: UrlValue) -> str:
        return shown(part(value.url))

    return member(identifier, function, (URL,), STRING, of)


OVERLOADS: Final[tuple[Overload, ...]] = (
    Overload("string_to_url", "url", (STRING,), URL, _url),
    _part("url_get_scheme", "getScheme", lambda url: url.scheme),
    _part("url_get_host", "getHost", lambda url: url.host),
    _part("url_get_hostname", "getHostname", lambda url: url.host_and_port[0]),
    _part("url_get_port", "getPort", lambda url: url.host_and_port[1]),
    _part("url_get_escaped_path", "getEscapedPath", lambda url: url.escaped_path),
    member("url_get_query", "getQuery", (URL,), map_of(STRING, list_of(STRING)), lambda v: v.query),
    Overload("is_url_string", "isURL", (STRING,), BOOL, accepts(parse_request, BadUrl)),
)
