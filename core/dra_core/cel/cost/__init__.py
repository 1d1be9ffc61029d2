"""The cost of expressions as Kubernetes counts it: static estimates, and the cost of calls."""
