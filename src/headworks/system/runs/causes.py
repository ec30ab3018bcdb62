"""Builds the records that describe a task's upstream runs, and adds the last output of runs to events.

A task with `after: {load: failed}` receives one record per upstream run, in the format of the `events` topic, so that
one program can handle both kinds of trigger. A run that has just ended is read from the state, because its event is not
in the history yet. A retry days later reads it from the history.

Such tasks usually send alerts, and may run as a user who cannot read the secrets, so the records are redacted here.
They are built in a thread, for the file that `run_input.py` writes.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from headworks.config.known_secrets import load_redactor
from headworks.core.draft import end_event
from headworks.errors import Error
from headworks.foundation.redact import Redactor
from headworks.home import Layout
from headworks.host.output.output import Output
from headworks.host.output.reader import LogQuery, ReadBudget, read_logs
from headworks.model.escaping import encode_json
from headworks.model.events import HistoryEvent
from headworks.model.scheduling.trigger_input import EVENTS_TOPIC
from headworks.model.state import Now, Run, State
from headworks.names import instance_of
from headworks.system.journals.event_history import newest_entries

END_EVENTS = frozenset({"RunEnded", "RunFailed", "RunStopped"})
OUTPUT_LINES = 20
LINE_CHARACTERS_MAX = 1000
OUTPUT_BYTES_MAX = 2 * 1024 * 1024  # searched for the lines of one run
OUTPUTS_MAX = 50  # runs whose output is read for one input
OUTPUT_WAIT_S = 2.0  # for the last lines of a run that has just ended


def cause_lines(output: Output, state: State, runs: Iterable[str], now: Now) -> Iterator[bytes]:
    """Yield a JSON record for each run, skipping those that are no longer in the history."""
    redactor = load_redactor(output.home)
    for run in runs:
        event = _event_of(output.home, state, run, now)
        if event is None:
            continue
        is_local = "@" not in run
        if event.kind in END_EVENTS and is_local:
            with suppress(TimeoutError):
                output.ended(run).result(OUTPUT_WAIT_S)
        value = redactor.cleaned(msgspec.json.decode(encode_json(event)))
        record = {"topic": EVENTS_TOPIC, "time": event.at, "key": None, "headers": {}, "value": value}
        yield encode_json(
            {**record, "output": last_output(output.home, event.about, run, redactor) if is_local else []}
        )


def with_output(home: Path, lines: Iterable[bytes]) -> Iterator[bytes]:
    """Add to each `events` record the last output of the run or unit that it refers to."""
    outputs: dict[tuple[str, str | None], list[str]] = {}
    redactor = load_redactor(home)
    for line in lines:
        record = msgspec.json.decode(line)
        event = record["value"] if isinstance(record["value"], dict) else {}
        key = str(event.get("about", "")), event.get("data", {}).get("run")
        if key not in outputs:
            outputs[key] = last_output(home, *key, redactor) if len(outputs) < OUTPUTS_MAX else []
        yield encode_json({**record, "value": redactor.cleaned(record["value"]), "output": outputs[key]})


def last_output(home: Path, subject: str, run: str | None, redactor: Redactor) -> list[str]:
    """Return the last lines of a run, or of an instance's latest runs; empty if there is no output.

    Only the journal is read, since the calling system process is the one that fills it.
    """
    query = LogQuery(tail=OUTPUT_LINES, run=run, effort=ReadBudget(OUTPUT_BYTES_MAX))
    with suppress(Error, OSError):
        lines = read_logs(home, [instance_of(run or subject)], query)
        return [redactor.excerpt(line.data, LINE_CHARACTERS_MAX) for line in lines]
    return []


def _event_of(home: Path, state: State, run: str, now: Now) -> HistoryEvent | None:
    if "@" in run:  # on another node
        reports = (report for report in state.elsewhere.reached.values() if report.run == run)
        events = (
            HistoryEvent(report.kind, instance_of(run), report.at, report.text, {**report.data, "run": run})
            for report in reports
        )
        return next(events, None)
    instance = state.instances.get(instance_of(run))
    if instance is not None and instance.last is not None and instance.last.id == run:
        ended_at = instance.last.ended_at
        return end_event(instance.last, now.wall - (now.steady - ended_at if ended_at is not None else 0.0))
    if instance is not None and instance.run is not None and instance.run.id == run:
        return _start_event(instance.run, now)

    def is_end_of_run(event: HistoryEvent) -> bool:
        return event.kind in END_EVENTS and event.data.get("run") == run

    with suppress(Error, OSError, ValueError):  # an unreadable history must not prevent the start
        for entry in newest_entries(home / Layout.EVENTS, 1, is_end_of_run, [msgspec.json.encode(run)]):
            return entry.note
    return None


def _start_event(run: Run, now: Now) -> HistoryEvent:
    """Build the event for a run that is still alive, as with `after: {db: ready}`."""
    kind = "RunStarted" if run.ready_at is None else "RunReady"
    at, text = (
        run.ready_at or run.started_at or now.steady,
        f"{run.id} {'started' if run.ready_at is None else 'is ready'}",
    )
    data: dict[str, Any] = {"run": run.id, "pid": run.pid}
    return HistoryEvent(kind, instance_of(run.id), now.wall - (now.steady - at), text, data)
