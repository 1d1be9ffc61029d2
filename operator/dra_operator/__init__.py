"""The operator: evicts pods from tainted devices, and attaches devices to nodes."""

import sys

if "kopf.cli" in sys.modules:  # `kopf run -m dra_operator` imports nothing but this file
    from dra_operator import own_handlers

    own_handlers.warn_of_other_modules()
