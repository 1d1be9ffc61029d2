"""Client of the Kubernetes API: requests, watches, Events, leader election."""
