"""The old name of :mod:`dra_core.control.eviction`."""

from dra_core.deprecated import moved

moved(__name__, "dra_core.control.eviction", "dra_core.control.eviction")
