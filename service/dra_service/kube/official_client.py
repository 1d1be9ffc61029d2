"""Lets ``kubernetes.client.CoreV1Api()`` and its like reach the cluster of a program.

The package's own loader is not used. It knows no ``--kubeconfig``, prefers a pod's service account
to ``$KUBECONFIG``, and reads that variable only once, so it could choose another cluster.
"""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Iterator
from typing import Any

from kubernetes.client import Configuration

from dra_service.kube import transport
from dra_service.kube.credentials import Credentials


@contextlib.contextmanager
def default_to(credentials: Credentials) -> Iterator[None]:
    """Set the package's default configuration, unless somebody has given it a server.

    Raises ApiUnauthorized.
    """
    if Configuration.get_default_copy().host != Configuration().host:
        yield
        return
    with contextlib.ExitStack() as cleanup:
        Configuration.set_default(_configuration(credentials, cleanup))
        ours = Configuration.get_default()
        try:
            yield
        finally:
            if Configuration.get_default() is ours:
                Configuration.set_default(None)


def _configuration(credentials: Credentials, cleanup: contextlib.ExitStack) -> Any:
    def renew_token(configuration: Any) -> None:
        """The package calls this before each request."""
        if authorization := dict(credentials.headers()).get("Authorization"):
            configuration.api_key["BearerToken"] = authorization

    def as_file(content: bytes) -> str:
        file = cleanup.enter_context(tempfile.NamedTemporaryFile(buffering=0))  # noqa: SIM115
        file.write(content)
        return file.name

    made: Any = transport.configuration_for(
        credentials.url, credentials.proxy, credentials.server_name, verifies=credentials.verifies
    )
    renew_token(made)
    made.refresh_api_key_hook = renew_token
    # Files that exist are used as they are: they may be renewed, and a pod may be unable to write.
    made.ssl_ca_cert = credentials.target.cluster.get("certificate-authority")
    if credentials.authority and not made.ssl_ca_cert:
        made.ssl_ca_cert = as_file(credentials.authority)
    certificate, key = credentials.client_certificate()
    if certificate:
        made.cert_file = credentials.target.user.get("client-certificate") or as_file(certificate)
        made.key_file = credentials.target.user.get("client-key") or as_file(key)
    return made
