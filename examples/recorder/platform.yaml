# Your own programs on a topic: one publishes this machine's metrics, and one stores each record exactly once.
# A stage can do the latter in one line. recorder.py shows the technique for a target that has no connector.

platform: recorder

topics:
  host.readings: {retention: 1d, schema: readings.json}

services:
  host-metrics:
    command: [python, host_metrics.py, --every, "1"]

  recorder:
    command: [python, recorder.py, --every, "2"]
    data: true
    env: {RECORDER_DATA: "${data_dir}"}
    ready: {notify: 60s}
    watchdog: 60s           # restarted if it sends no heartbeat for this long
