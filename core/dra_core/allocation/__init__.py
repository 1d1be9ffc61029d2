"""Which devices a claim can get, and the reason for every device that it cannot get."""
