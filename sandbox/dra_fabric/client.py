"""Deprecated: use :mod:`dra_fabric_client`."""

import dra_fabric_client as client
from dra_fabric_client import Attachment, Unreachable

__all__ = ["Attachment", "Client", "Refused", "Unreachable"]

Refused = client.RequestError


class Client(client.Client):
    fault = client.Client.add_fault
    set = client.Client.update_settings
