# Add to your values of NVIDIA's chart dcgm-exporter. That of the DRA driver needs none.
serviceMonitor:
  enabled: true
  interval: 15s
# The default counters miss an Xid that another one follows before the next scrape. Add counters.yaml for that.
