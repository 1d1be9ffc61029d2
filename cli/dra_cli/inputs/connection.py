"""kubectl's flags for the connection to a cluster, and advice when a request fails."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from dra_cli import terminal
from dra_core import times
from dra_core.errors import ApiError, ApiUnreachable, DraError, InvalidValue
from dra_service.help_pages import ConnectionOption

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

#: How often a request is retried when the server asks for that. kubectl has the same limit.
_RETRIES: Final = 10
#: Seconds that stand for "no limit".
_NO_LIMIT: Final = 86400.0
#: Each flag's target, metavar and help. The target "names" selects a kubeconfig entry, while
#: "cluster" and "user" override a field of that entry. A flag without a metavar takes no value.
#: A flag takes several values if its help ends with "repeated."
_FLAGS: Final = {
    "context": ("names", "NAME", "Use this kubeconfig context instead of the current one."),
    "cluster": ("names", "NAME", "Use this cluster from the kubeconfig."),
    "user": ("names", "NAME", "Use this user from the kubeconfig."),
    "server": ("cluster", "URL", "Connect to the API server at this address."),
    "certificate-authority": ("cluster", "FILE", "Trust the certificate authority in this file."),
    "insecure-skip-tls-verify": ("cluster", "", "Do not verify the server's certificate."),
    "tls-server-name": ("cluster", "NAME", "Expect this name in the server's certificate."),
    "proxy-url": ("cluster", "URL", "Connect through this http, https or socks5 proxy."),
    "disable-compression": ("cluster", "", "Do not ask the server to compress its responses."),
    "token": ("user", "TOKEN", "Authenticate with this bearer token."),
    "client-certificate": ("user", "FILE", "Authenticate with this client certificate."),
    "client-key": ("user", "FILE", "Read the client certificate's key from this file."),
    "username": ("user", "NAME", "Use this username for basic authentication."),
    "password": ("user", "TEXT", "Use this password for basic authentication."),
    "as": ("user", "USER", "Impersonate this user."),
    "as-group": ("user", "GROUP", "Impersonate this group. The flag can be repeated."),
    "as-uid": ("user", "UID", "Impersonate this UID."),
    "as-user-extra": (
        "user",
        "KEY=VALUE",
        "Impersonate this extra field. The flag can be repeated.",
    ),
}


def server_options(command: Callable[..., int]) -> Callable[..., int]:
    """Adds the flags. The command gets them as keyword arguments, for :func:`connect`."""
    option = partial(click.option, cls=ConnectionOption)
    timeout = (
        "Give up on a request after this time, such as 5s or 2m. Defaults to 20s. Use 0 for no "
        "limit."
    )
    command = option("--request-timeout", metavar="TIME", help=timeout)(command)
    for name, (_, metavar, text) in reversed(_FLAGS.items()):
        options: dict[str, Any] = {"metavar": metavar, "multiple": text.endswith("repeated.")}
        if not metavar:
            options = {"is_flag": True}
        short = ["-s"] if name == "server" else []
        command = option(*short, f"--{name}", _parameter_name(name), help=text, **options)(command)
    path = click.Path(path_type=Path)
    kuberc = "Read kubectl's policy for credential plugins from this file. Defaults to $KUBERC."
    command = option("--kuberc", type=path, help=kuberc)(command)
    kubeconfig = "Use this kubeconfig file. Defaults to $KUBECONFIG, or else ~/.kube/config."
    return option("--kubeconfig", type=path, help=kubeconfig)(command)


def connect(options: Mapping[str, Any]) -> tuple[ApiClient, str]:
    """Returns an API client and the namespace of the kubeconfig context. Raises InvalidValue."""
    # Imported here because it takes half a second, and other commands need no cluster.
    from dra_service.kube.client import ApiClient  # noqa: PLC0415
    from dra_service.kube.credentials import Credentials  # noqa: PLC0415
    from dra_service.kube.kubeconfig import Flags, resolve  # noqa: PLC0415

    overrides: dict[str, dict[str, Any]] = {"names": {}, "cluster": {}, "user": {}}
    for name, (kind, _, _) in _FLAGS.items():
        value = options.get(_parameter_name(name))
        if value == "":  # an unset shell variable must not select another cluster, or more rights
            raise InvalidValue(f"--{name} is empty; give it a value, or leave it out")
        if value:
            key = "as-groups" if name == "as-group" else name
            overrides[kind][key] = _parse_extras(value) if name == "as-user-extra" else value
    target = resolve(Flags(options.get("kubeconfig"), kuberc=options.get("kuberc"), **overrides))

    class Client(ApiClient):
        def request(self, method: str, path: str, *more: Any, **named: Any) -> dict[str, Any]:
            self.credentials.tls()  # first, because a plugin may ask the user to log in
            action = "reading" if method == "GET" else "writing"
            with terminal.progress(f"{action} {path.rpartition('/')[2]}"):
                return super().request(method, path, *more, **named)

    client = Client(Credentials(target), "dra")
    client.logs_warnings = False  # dra sets up no logging, so warnings would go to stdout
    client.retries = _RETRIES
    if (timeout := options.get("request_timeout")) is not None:
        client.timeout = _parse_timeout(timeout) or _NO_LIMIT
    return client, target.namespace


def connection_error(error: DraError) -> str:
    """Returns the text of an error, and after a failed request the next step."""
    return f"{error}{_advice(error)}"


def _role_for(error: DraError, path: str) -> str:
    """Names the role that would allow a forbidden request."""
    if "/devicemaintenances" in path:
        return "a role with this permission (docs/operate/maintenance.md)"
    is_list = str(error).startswith("GET") and path.endswith("/devicerepairs")
    if "/devicerepairs" in path and not is_list:
        return "the role dra-repair-start (manifests/overlays/repair-start)"
    return "the role dra-explain (manifests/overlays/explain)"


def _advice(error: DraError) -> str:
    """Returns the next step after a failed request, as the end of a message, or ""."""
    status = 0
    path = ""
    if isinstance(error, ApiError):
        status = error.status
        path = error.path
    # A role for dra would not help if --as was refused, which only the server's message reveals.
    if status == HTTPStatus.FORBIDDEN and "impersonate" not in str(error):
        return f"; ask an administrator for {_role_for(error, path)}"
    if status == HTTPStatus.UNAUTHORIZED:
        return "; the cluster has rejected your credentials: log in again, or check --context"
    if status == HTTPStatus.NOT_FOUND and path.rpartition("/")[0] == "/apis/resource.k8s.io/v1":
        return (
            "; the cluster does not serve resource.k8s.io/v1, which needs Kubernetes 1.34 or "
            "newer: check its version, and --context"
        )
    if isinstance(error, ApiUnreachable):
        return "; check that the cluster runs, and --context"
    return ""


def _parameter_name(flag: str) -> str:
    return f"flag_{flag.replace('-', '_')}"


def _parse_extras(pairs: tuple[str, ...]) -> dict[str, list[str]]:
    extras: dict[str, list[str]] = {}
    for text in pairs:
        key, equals, value = text.partition("=")
        if not (key and equals):
            raise InvalidValue(f"--as-user-extra {text!r} is not valid: expected KEY=VALUE")
        extras.setdefault(key, []).append(value)
    return extras


def _parse_timeout(text: str) -> float:
    try:
        return min(times.duration(f"{text}s" if text.isdecimal() else text), _NO_LIMIT)
    except ValueError as error:
        detail = "is not valid: expected e.g. 5s or 2m"
        raise InvalidValue(f"--request-timeout {text!r} {detail}") from error
