"""An embedded Kubernetes for trying and testing DRA. It needs only Python and no root."""
