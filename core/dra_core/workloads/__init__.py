"""What Kubernetes does with a workload and its pods: admission, controllers, placing."""
