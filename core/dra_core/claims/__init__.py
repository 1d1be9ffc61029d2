"""The logic for claims: binding conditions, evictions, CDI files, and why a pod is pending."""
