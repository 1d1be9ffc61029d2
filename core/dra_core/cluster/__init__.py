"""What a cluster has: its objects, who has which device, and what its programs report."""
