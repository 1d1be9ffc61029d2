"""What the operator decides: evictions, drains, binding conditions, temporary taints."""
