"""The signals of devices: their latest readings, their state and their labels.

A device is one key in the topic of a live source, and a signal is one of its fields.

    connectors/*/runtime ─► stage/signals/feed.py ─► table.py ─► search.py      the API, and so every view
    records and faults      intervals.py             states.py ─► conditions.py  alerts

`states.py` alone decides whether a device is good, bad, stale or disconnected. `labels.py` reads labels from lists and
records, and `readings.py` turns records into readings. `index.py` keeps the devices sorted and counted, and
`rechecks.py` tracks which of them have changed. `limits.py` reports dropped devices, and `last_seen.py` keeps those of
unreachable nodes. `catalog.py` and `live.py` search signals, and `annotations.py` selects the marks of a trend.
`named_values.py` derives values such as `meter.volts` from the table.
`writable_readings.py`, `write_limits.py` and `write_access.py` decide whether a write to a device is permitted.

For the history, `collection_log.py` records when each source was collecting, `collection_topics.py` finds the topics
that this concerns, and `timelines.py` decides for how long each stored reading was valid. `moves.py` makes that
follow a correction. `grouping.py` finds the group of a device in a report, at each time.

The protocols are in `headworks/connectors/`, and the shared types in `model/signals/devices.py` and
`model/signals/device_readings.py`.
"""
