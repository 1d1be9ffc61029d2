"""Deprecated: use :mod:`dra_sandbox.fabric.client`."""

from dra_sandbox.fabric import client
from dra_sandbox.fabric.client import Attachment, Unreachable

__all__ = ["Attachment", "Client", "Refused", "Unreachable"]

Refused = client.RequestError


class Client(client.Client):
    fault = client.Client.add_fault
    set = client.Client.update_settings
