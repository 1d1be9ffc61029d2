"""Deprecated: use ``dra_driver.api.run_command``."""

from dra_core.deprecated import moved

moved(__name__, "dra_driver.linux.commands", "dra_driver.api.run_command")
