"""Files, programs and hardware of the node."""
