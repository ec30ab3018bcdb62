"""Publishes the readings of devices as named live values, a batch at a time.

They do not travel with the records of `feed.py`, which are transformed and wait for a commit. Watchers receive every
reading as it was taken, also while the topic is unavailable.
"""

from typing import Any

import msgspec

from headworks.model.report_limits import TEXT_MAX
from headworks.stage.run_context import current_run
from headworks.unit.outbox import Outbox, ReadingColumns, Scalar, encode_json

_UNLIMITED = frozenset({float, bool, type(None)})


def publish_values(readings: ReadingColumns) -> None:
    """Takes over the lists. Unlike `Unit.value`, this trusts that names are valid and numbers are finite."""
    if not _UNLIMITED.issuperset(map(type, readings.values)):
        readings = readings._replace(values=list(map(_within_limits, readings.values)))

    def put(outbox: Outbox) -> None:
        outbox.encode_values = _encode
        outbox.values(readings)

    current_run().unit.talker.put(put)


def _within_limits(value: Scalar) -> Scalar:
    if isinstance(value, str):
        return value[:TEXT_MAX]
    if isinstance(value, int) and abs(value) >= 1 << 63:
        return float(value)
    return value


def _encode(message: Any) -> bytes:
    try:
        return msgspec.json.encode(message)
    except TypeError, UnicodeEncodeError:  # a subclass of a built-in type, or a lone surrogate
        return encode_json(message)
