"""Builds an alert from the records that the trigger passed to the current task in `HEADWORKS_RECORDS`.

`system/runs/run_input.py` writes the records, and `notifications/message.py` formats them.
"""

import os
import socket
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec

from headworks.client.find_home import name_of, shown_name
from headworks.config.known_secrets import load_redactor
from headworks.errors import Refused
from headworks.foundation.redact import Redactor
from headworks.home import saved_zone
from headworks.model.scheduling.trigger_input import EVENTS_TOPIC
from headworks.notifications.message import SAMPLE, Alert, Record, alert_of, without_records


def read_records() -> list[Record]:
    """Read the input of the current run."""
    path = os.environ.get("HEADWORKS_RECORDS")
    if not path:
        hint = "run this command in a task with `trigger: {after: {NAME: failed}}`, or use `--test` to send a sample"
        raise Refused("cannot send an alert: this run has no records", hint=hint)
    try:
        with open(path, "rb") as file:
            records = [msgspec.json.decode(line) for line in file if line.strip()]
    except (OSError, msgspec.DecodeError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        raise Refused(f"cannot read the records in {path}: {reason}") from None
    if not all(isinstance(record, dict) for record in records):
        raise Refused(f"cannot read the records in {path}: each line must be a JSON object")
    return records


def build_alert(home: Path, records: Sequence[Record]) -> Alert:
    """Build the redacted alert for these records."""
    try:
        redactor = load_redactor(home)
    except PermissionError:  # a task with its own `user:`; the system process has redacted events and their output
        redactor = Redactor(())
    unit = "/".join(filter(None, map(os.environ.get, ("HEADWORKS_APP", "HEADWORKS_UNIT"))))
    fallback = without_records(unit or "a task", os.environ.get("HEADWORKS_AFTER", "").split())
    redacted = [_redact(record, redactor) for record in records]
    return alert_of(
        redacted, shown_name(home), socket.gethostname(), home=name_of(home), otherwise=fallback, zone=saved_zone(home)
    )


def sample_alert(home: Path | None) -> Alert:
    """Build the alert for `--test`, which needs no platform."""
    record = {
        "topic": EVENTS_TOPIC,
        "value": {**SAMPLE, "at": time.time()},
        "output": ["the unit's last lines of output appear here"],
    }
    platform, name = (shown_name(home), name_of(home)) if home else ("no platform", "")
    return alert_of([record], platform, socket.gethostname(), home=name, zone=saved_zone(home) if home else None)


def _redact(record: Record, redactor: Redactor) -> Record:
    redacted: dict[str, Any] = dict(record)
    if record.get("topic") != EVENTS_TOPIC and not isinstance(record.get("value", ""), str):
        redacted["value"] = msgspec.json.encode(record["value"]).decode()  # user data: no key or field is exempt
    return dict(redactor.cleaned(redacted))
