"""The objects that the operator watches, in memory."""
