# Run with `hw test`. It needs no running platform.
tests:
  a high level raises one alarm until the tank has drained:
    input:
      readings:
        - {key: pump-1, time: 0s, value: {level: 3.2, quality: good}}
        - {key: pump-1, time: 1m, value: {level: 2.9, quality: good}}
        - {key: pump-1, time: 2m, value: {level: 3.1, quality: good}}
        - {key: pump-1, time: 3m, value: {level: 2.0, quality: good}}
    until: 5m
    alarms:
      high-level: [{subject: pump-1, state: firing}, {subject: pump-1, state: resolved}]

  failed polls do not count in an average:
    input:
      readings:
        - {key: pump-1, value: {level: 1.0, quality: good}}
        - {key: pump-1, value: {level: null, quality: bad}}
        - {key: pump-1, value: {level: 2.0, quality: good}}
    expect:
      minutes: [{key: pump-1, value: {level: 1.5, readings: 2}}]

  a pump that runs across a change of shift counts in both:
    start: 2026-03-02T13:56:00Z
    input:
      readings:
        - {key: pump-3, time: 0m, value: {flow: 0}}
        - {key: pump-3, time: 1m, value: {flow: 120}}
        - {key: pump-3, time: 5m, value: {flow: 0}}
    until: 6m
    reports:
      pumping:
        - {shift: early, district: Harbour, volume: null, coverage: 0}
        - {shift: early, district: Old town, volume: 6, running: 0.05, starts: 1}
        - {shift: late, district: Harbour, volume: null, coverage: 0}
        - {shift: late, district: Old town, volume: 2, starts: 0, coverage: 1}
