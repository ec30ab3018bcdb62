# Alerting rules for Prometheus. They are optional: `alerts.to` reports the same problems without Prometheus.
groups:
  - name: headworks
    rules:
      - alert: HeadworksAway
        expr: up{job="headworks"} == 0 or headworks_boot_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.platform }} is not responding"
          description: Its units may still be running. Run `hw doctor` on {{ $labels.instance }}.

      - alert: HeadworksPartFailed
        expr: headworks_health_state{state="failed", part!=""} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.group }} {{ $labels.part }} has failed"
          description: "Run `hw health {{ $labels.group }}` for details."

      - alert: HeadworksPartDegraded
        expr: headworks_health_state{state="degraded", part!=""} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} {{ $labels.part }} is degraded"
          description: "Run `hw health {{ $labels.group }}` for details."

      - alert: HeadworksUnitNotAsWanted
        expr: headworks_unit_as_wanted == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not in its desired state"
          description: "Run `hw why {{ $labels.instance }}` for details."

      - alert: HeadworksUnitRestartsOften
        expr: increase(headworks_unit_restarts_total[30m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} was restarted {{ $value | printf \"%.0f\" }} times in half an hour"
          description: "Run `hw logs {{ $labels.instance }} --previous` to see its last output."

      - alert: HeadworksDiskFillsUp
        expr: >-
          predict_linear(headworks_filesystem_free_bytes[6h], 24 * 3600) < 0
          and headworks_filesystem_free_bytes / headworks_filesystem_size_bytes < 0.3
          and headworks_filesystem_read_only == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.mountpoint }} will be full within a day at the current rate"

      - alert: HeadworksConsumerFallsBehind
        expr: headworks_group_lag_records > 1000 and deriv(headworks_group_lag_records[15m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} is {{ $value }} records behind in {{ $labels.topic }}, and the lag is growing"

      - alert: HeadworksOutputLost
        expr: increase(headworks_log_dropped_bytes_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Output of {{ $labels.instance }} was dropped because it was written faster than it could be stored"
