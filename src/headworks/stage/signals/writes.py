"""Passes the writes that arrive on a stage's channel to its source, and reports their results.

A write arrives at most once, because neither end of the channel keeps it. Read next: `system/signals/writer.py`.
"""

import logging
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import msgspec

from headworks.errors import Error
from headworks.model.signals.writes import OUTCOME_S_MAX, RESULT_PATH, FieldWrite, StageWrite, WriteResult, value_text
from headworks.native.clocks import time_since_boot_s
from headworks.unit import Unit
from headworks.unit.calls import call_once


def accept_writes(unit: Unit, write: Callable[[FieldWrite], WriteResult]) -> None:
    """Offer `write` to the system process. Each call gets a thread, so that it cannot block the channel."""

    def carry_out(message: StageWrite) -> None:
        deadline = time.monotonic() + message.deadline - time_since_boot_s()
        request = FieldWrite(message.device, message.field, message.value, deadline, message.expect, message.confirm)
        result = write(request)
        outcome = ": ".join(filter(None, (result.outcome, result.reason)))
        logging.info("write of %s to %s.%s: %s", value_text(message.value), message.device, message.field, outcome)
        with suppress(Error, OSError):  # the audit then keeps `unknown`
            call_once(unit.place, "POST", f"{RESULT_PATH}/{message.id}", msgspec.json.encode(result), OUTCOME_S_MAX)

    def receive(fields: dict[str, Any]) -> None:
        message = msgspec.convert(fields, StageWrite)
        threading.Thread(target=carry_out, args=(message,), name="write", daemon=True).start()

    unit.talker.on_write = receive
    unit.flush(0.0)  # a connection that is already open must repeat its `hello`
