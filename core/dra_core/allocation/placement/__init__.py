"""Finds the nodes on which a pod can run, as the filters of kube-scheduler do."""
