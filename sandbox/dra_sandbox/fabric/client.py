"""The earlier name of :mod:`dra_fabric_client`."""

from dra_fabric_client import JSON, Attachment, Client, RequestError, Unreachable

__all__ = ["JSON", "Attachment", "Client", "RequestError", "Unreachable"]
