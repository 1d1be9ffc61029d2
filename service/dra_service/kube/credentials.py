"""What each request needs to reach an API server as kubectl does: URL, proxy, TLS and headers.

All programs take these from here, for plain requests and for kopf's watches.
"""

from __future__ import annotations

import base64
import contextlib
import ipaddress
import os
import ssl
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import SplitResult, quote, urlsplit

import urllib3

from dra_core import input_limits, passwords
from dra_core.errors import ApiUnauthorized
from dra_service import limited_files
from dra_service.kube import kuberc, trust
from dra_service.kube.exec_plugin import ExecPlugin
from dra_service.kube.kubeconfig import Entry, Target, refusal
from dra_service.kube.oidc import OidcToken

if TYPE_CHECKING:
    from dra_service.kube.transport import Transport

Headers = list[tuple[str, str]]

_PROXIES: Final = ("http", "https", "socks5")
#: Seconds after which a request reads the file of the certificate authority again.
_REREAD: Final = 1.0


class Credentials:
    """The connection to one cluster. Thread-safe. Raises InvalidValue for an unusable target.

    The methods raise ApiUnauthorized if credentials cannot be renewed.
    """

    def __init__(self, target: Target) -> None:
        self.target = target
        self._lock = threading.Lock()
        self._tls: tuple[tuple[bytes, bytes], ssl.SSLContext] | None = None
        self._read_at = time.monotonic()
        self._plugin: ExecPlugin | None = None
        self._provider: Callable[[], str] | None = None
        try:
            self._configure(target.cluster, target.user)
        except OSError as error:
            why = f"{error.filename}: {error.strerror}" if error.filename else _tls_problem(error)
            raise refusal(target.source, why) from error
        except ValueError as error:
            raise refusal(target.source, str(error)) from error
        except (LookupError, TypeError, AttributeError) as error:
            why = f"a field of the cluster or user is missing or has the wrong type ({error})"
            raise refusal(target.source, why) from error

    def _configure(self, cluster: Entry, user: Entry) -> None:
        self.authority = _content(cluster, "certificate-authority")
        self.verifies = not _is_true(cluster, "insecure-skip-tls-verify")
        if self.authority and not self.verifies:
            raise ValueError("it has both a certificate authority and insecure-skip-tls-verify")
        self.url = _url(str(cluster["server"]))
        #: The name that the server's certificate must have, if it is not that in the URL.
        self.server_name = str(cluster.get("tls-server-name") or "")
        self.proxy = _proxy(self.url, str(cluster.get("proxy-url") or ""))
        self.compresses = not _is_true(cluster, "disable-compression")
        self._impersonation = list(_impersonation(user))
        secure = self.url.startswith("https:")
        # Without TLS, a secret must not leave this machine.
        self._user = user = user if secure or (_is_loopback(self.url) and not self.proxy) else {}
        self._certificate = _certificate(user)
        if user.get("token") and (user.get("username") or user.get("password")):
            raise ValueError("the user has both a token and a username or password")
        if user.get("exec") and user.get("auth-provider"):
            raise ValueError("the user has both exec and auth-provider")
        static = self._token_of_kubeconfig() or user.get("username") or self._certificate[0]
        if user.get("exec"):
            plugin = ExecPlugin(user["exec"], cluster, base64.b64encode(self.authority).decode())
            if not static:
                kuberc.check_plugin(str(user["exec"]["command"]), self.target.kuberc)
                self._plugin = plugin
        elif user.get("auth-provider") and not static:
            self._provider = _provider(user["auth-provider"], self.target.origin)
        self._tls = self._certificate, self._context(self.authority, *self._certificate)
        self._transport = _new_transport(self.url, self.proxy, self._tls[1], self.server_name)

    def transport(self) -> Transport:
        """Returns the connections to the server. They are replaced when :meth:`tls` changes."""
        tls = self.tls()
        if self._transport.tls is not tls:
            self._transport = _new_transport(self.url, self.proxy, tls, self.server_name)
        return self._transport

    def headers(self) -> Headers:
        authorization = self._authorization()
        return [
            *self._impersonation,
            *([("Authorization", authorization)] if authorization else []),
        ]

    def renew(self, rejected: str) -> bool:
        """Call this with the header ``Authorization`` after a 401. Returns whether to try again."""
        if self._plugin is not None:
            self._plugin.forget(rejected.removeprefix("Bearer "))
            return True
        try:
            before, self._certificate = self._certificate, _certificate(self._user)
        except (OSError, ValueError):
            return False
        return before != self._certificate or rejected != self._authorization()

    def client_certificate(self) -> tuple[bytes, bytes]:
        """Returns the certificate and its key as PEM. Both are empty if the user has none."""
        found = self._plugin.credential(even_expired=True) if self._plugin else None
        return (found.certificate, found.key) if found else self._certificate

    def tls(self) -> ssl.SSLContext:
        """Returns the same object until the client certificate or the authority changes.

        Call :meth:`headers` first, which renews the answer of a plugin.
        """
        pair = self.client_certificate()
        with self._lock:
            if self._tls is None or self._tls[0] != pair:
                try:
                    self._tls = pair, self._context(self.authority, *pair)
                except OSError as error:
                    raise ApiUnauthorized(_tls_problem(error)) from error
            if time.monotonic() > self._read_at + _REREAD:
                self._read_at = time.monotonic()
                # A file that is missing, empty or half written leaves the old authority in place.
                with contextlib.suppress(OSError, ValueError):
                    authority = _content(self.target.cluster, "certificate-authority")
                    if authority and authority != self.authority:
                        self._tls = pair, self._context(authority, *pair)
                        self.authority = authority
            return self._tls[1]

    def _authorization(self) -> str:
        user = self._user
        try:
            if self._plugin is not None:
                token = self._plugin.credential().token
            else:
                token = self._provider() if self._provider else self._token_of_kubeconfig()
        except (OSError, ValueError) as error:
            raise ApiUnauthorized(f"cannot read credentials: {error}") from error
        if not (token.isascii() and token.isprintable()):  # or an error would show the token
            raise ApiUnauthorized(
                "the token contains a line break or a character that is not ASCII"
            )
        if token or not user.get("username"):
            return token and f"Bearer {token}"
        pair = f"{user['username']}:{user.get('password') or ''}"
        return f"Basic {base64.b64encode(pair.encode()).decode()}"

    def _token_of_kubeconfig(self) -> str:
        """The file is read for each request, because tokens are renewed."""
        token, file = str(self._user.get("token") or ""), self._user.get("tokenFile")
        if not file:
            return token
        try:
            text = limited_files.read_text(Path(file), input_limits.MAX_OTHER_SIZE)
            token = text.strip() or token
        except (limited_files.FileTooLarge, limited_files.NotText) as error:
            raise ValueError(f"{file}: {error.strerror}") from error
        except OSError:
            if not token:
                raise
        if not token:
            raise ValueError(f"the token file {file} is empty")
        return token

    def _context(self, authority: bytes, certificate: bytes, key: bytes) -> ssl.SSLContext:
        needs_authorities = self.verifies and (bool(authority) or self.url.startswith("https:"))
        context = trust.context(
            data=authority, needs_authorities=needs_authorities, accepts_common_name=False
        )
        if not self.verifies:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        if certificate:
            with tempfile.TemporaryDirectory() as folder:  # ssl reads keys only from files
                (file := Path(folder, "client.pem")).write_bytes(certificate + b"\n" + key)
                context.load_cert_chain(file, password=lambda: b"")
        return context


def _tls_problem(error: OSError) -> str:
    return f"a certificate or key is not valid PEM, or they do not match ({error})"


def _is_true(entry: Entry, name: str) -> bool:
    if not isinstance(value := entry.get(name) or False, bool):
        raise ValueError(f"{name} is {value!r}, and must be true or false")  # noqa: TRY004
    return value


def _content(entry: Entry, name: str) -> bytes:
    file, data = entry.get(name), entry.get(f"{name}-data")
    if file and data:
        raise ValueError(f"it has both {name} and {name}-data")
    try:
        embedded = base64.b64decode("".join(str(data or "").split()), validate=True)
    except ValueError as error:
        raise ValueError(f"{name}-data is not base64") from error
    return _read(file) if file else embedded


def _read(file: str) -> bytes:
    try:
        return limited_files.read(Path(file), input_limits.MAX_OTHER_SIZE)
    except limited_files.FileTooLarge as error:
        raise ValueError(f"{file}: {error.strerror}") from error


def _certificate(user: Entry) -> tuple[bytes, bytes]:
    if not (certificate := _content(user, "client-certificate")):
        return b"", b""
    if not (key := _content(user, "client-key")):
        raise ValueError("the user has a client certificate, but no client-key")
    return certificate, key


def _url(server: str) -> str:
    # kubectl ignores the certificates of a server without a scheme, and uses plain HTTP.
    parts = _split(server if "://" in server else f"http://{server}")
    if parts is None or parts.scheme not in ("http", "https"):
        shown = passwords.hide_in_url(server)
        raise ValueError(f"server {shown!r} is not a URL such as https://HOST:PORT")
    return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{parts.path.rstrip('/')}"


def _split(url: str) -> SplitResult | None:
    """Returns None for an invalid URL. The errors of urllib would show parts of its password."""
    try:
        parts = urlsplit(url)
        has_address = bool(parts.hostname) and parts.port != 0
    except ValueError:
        return None
    # After a ? or # in a password, the user and the password's start look like a host and a port.
    if not has_address or "@" in parts.query + parts.fragment:
        return None
    return parts


def _impersonation(user: Entry) -> Iterator[tuple[str, str]]:
    named = [
        *(("Uid", uid) for uid in filter(None, [user.get("as-uid")])),
        *(("Group", group) for group in user.get("as-groups") or ()),
        *(
            (f"Extra-{quote(key, safe='')}", value)
            for key, values in (user.get("as-user-extra") or {}).items()
            for value in values
        ),
    ]
    if user.get("as"):
        named.insert(0, ("User", user["as"]))
    elif named:
        raise ValueError("--as-group needs --as with the name of a user, as do a UID and extras")
    for name, value in named:
        # Headers are sent as Latin-1, and the API server reads them as UTF-8.
        yield f"Impersonate-{name}", str(value).encode().decode("latin-1")


def _provider(provider: Entry, origin: tuple[Path, str] | None) -> Callable[[], str]:
    if (name := provider.get("name")) != "oidc":
        raise ValueError(f"auth-provider {name!r} has been removed from kubectl; use exec instead")
    return OidcToken(provider.get("config") or {}, origin, _connect_to_issuer)


def _connect_to_issuer(url: str, tls: ssl.SSLContext) -> Transport:
    shown = passwords.hide_in_url(url)
    if _split(url) is None or not _suits_urllib3(url):
        raise ValueError(f"{shown} is not a URL such as https://HOST:PORT")
    if not (url.startswith("https://") or _is_loopback(url)):
        raise ValueError(f"{shown} has no TLS")
    return _new_transport(url, _proxy(url, ""), tls)


def _new_transport(url: str, proxy: str, tls: ssl.SSLContext, server_name: str = "") -> Transport:
    # Commands that read files import this module too, and need not load ``kubernetes``.
    from dra_service.kube.transport import Transport  # noqa: PLC0415

    return Transport(url, proxy, tls, server_name)


def _proxy(url: str, given: str) -> str:
    """Returns the URL of the proxy, or "". The environment is read as Go reads it."""
    scheme = url.partition(":")[0]
    if not given and not _is_loopback(url) and not _is_excluded(url, _variable("no_proxy")):
        given = _variable(f"{scheme}_proxy")
        given = given if "://" in given or not given else f"http://{given}"
        given = given.replace("socks5h://", "socks5://")
    if not given:
        return ""
    if given.partition("://")[0].strip().lower() not in _PROXIES:
        raise ValueError(f"the URL of the proxy must begin with one of {', '.join(_PROXIES)}")
    parts = _split(given)
    if parts is None or "@" in parts.path or not _suits_urllib3(given):
        raise ValueError(
            "the URL of the proxy has an invalid host or port, or a password that is not "
            "percent-encoded"
        )
    return given


def _suits_urllib3(url: str) -> bool:
    try:
        urllib3.util.parse_url(url)
    except ValueError:  # its text would show the password
        return False
    return True


def _variable(name: str) -> str:
    return os.environ.get(name.upper()) or os.environ.get(name, "")


def _address(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(host)
    except ValueError:
        return None


def _is_loopback(url: str) -> bool:
    host = urlsplit(url).hostname or ""
    address = _address(host)
    return address.is_loopback if address else host == "localhost"


def _is_excluded(url: str, no_proxy: str) -> bool:
    parts = urlsplit(url)
    host, port = parts.hostname or "", parts.port or (443 if parts.scheme == "https" else 80)
    address = _address(host)
    for item in filter(None, (item.strip().lower() for item in no_proxy.split(","))):
        try:
            if address is not None and address in ipaddress.ip_network(item, strict=False):
                return True
        except ValueError:
            pass
        name = item.removesuffix(f":{port}").removeprefix("*").strip("[]")
        if item == "*" or host == name or (name and host.endswith("." + name.removeprefix("."))):
            return True
    return False
