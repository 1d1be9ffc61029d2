"""What becomes of workloads that are applied to a cluster: the answers of ``dra simulate``."""
