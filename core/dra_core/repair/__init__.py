"""The rules of repair: policies, the record of a repair, its phases, pods, pauses and latches."""
