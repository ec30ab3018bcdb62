# Fewer disk writes, for a station on an SD card: `hw up . -f flash.yaml`.
# The PLC is still read every second, and each reading is durable at once.

version: 1

services:
  recorder: {command: [python, recorder.py, --every, "30"]}
  host-metrics: {command: [python, host_metrics.py, --every, "60"]}

tasks:
  rollup: {trigger: {cron: "*/10 * * * *"}}
