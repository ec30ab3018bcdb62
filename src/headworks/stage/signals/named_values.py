"""Publishes the readings of devices as named live values, a batch at a time.

They do not travel with the records of `feed.py`, which are transformed and wait for a commit. Watchers receive every
reading as it was taken, also while the topic is unavailable.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from headworks.model.report_limits import TEXT_MAX
from headworks.stage.run_context import current_run
from headworks.unit.outbox import Outbox, Reading, encode_json


def publish_values(readings: Sequence[Reading]) -> None:
    """Unlike `Unit.value`, this trusts that names are valid and numbers are finite."""
    limited = [reading if type(reading[1]) is float else _within_limits(reading) for reading in readings]

    def put(outbox: Outbox) -> None:
        outbox.encode_values = _encode
        outbox.values(limited)

    current_run().unit.talker.put(put)


def _within_limits(reading: Reading) -> Reading:
    name, value, at, quality = reading
    if isinstance(value, str):
        return name, value[:TEXT_MAX], at, quality
    if isinstance(value, int) and abs(value) >= 1 << 63:
        return name, float(value), at, quality
    return reading


def _encode(message: Any) -> bytes:
    try:
        return msgspec.json.encode(message)
    except (TypeError, UnicodeEncodeError):  # a subclass of a built-in type, or a lone surrogate
        return encode_json(message)
