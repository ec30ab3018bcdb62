"""Publishes the readings of devices as named live values, a batch at a time."""

from __future__ import annotations

from collections.abc import Sequence

from headworks.model.report_limits import TEXT_MAX
from headworks.stage.run_context import current_run
from headworks.unit.outbox import Outbox, Reading


def publish_values(readings: Sequence[Reading]) -> None:
    """Unlike `Unit.value`, this trusts that names are valid and numbers are finite."""

    def put(outbox: Outbox) -> None:
        for name, value, at, quality in readings:
            if isinstance(value, str):
                outbox.value((name, value[:TEXT_MAX], at, quality))
            elif isinstance(value, int) and abs(value) >= 1 << 63:
                outbox.value((name, float(value), at, quality))
            else:
                outbox.value((name, value, at, quality))

    current_run().unit.talker.put(put)
