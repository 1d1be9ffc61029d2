"""Deprecated: the old name of :mod:`dra_sandbox.fabric`."""

import sys

from dra_core.deprecated import warn
from dra_sandbox.fabric import model, server

warn(__name__, "dra_sandbox.fabric")
sys.modules.update({f"{__name__}.model": model, f"{__name__}.server": server})
