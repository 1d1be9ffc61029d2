"""A kubelet plugin for Dynamic Resource Allocation: a framework for vendors, and examples."""

import os

# Must be set before gRPC is imported: its fork handlers can make external programs hang, see
# dra_driver.linux.commands.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
