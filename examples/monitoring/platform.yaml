# Exports metrics for Prometheus. Copy the `metrics` service into your own platform.
platform: monitoring

services:
  metrics:
    description: serves the metrics of this platform and its machine
    command: [hw, metrics, --listen, "127.0.0.1:9464", --allow-users, prometheus]    # the user that your Prometheus runs as
    ready: {http: "http://127.0.0.1:9464/metrics"}
