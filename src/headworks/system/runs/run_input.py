"""Writes the records or files that a run must process to a file, and passes its path in the environment.

* `HEADWORKS_RECORDS`: a file with one JSON object per line, in order.
* `HEADWORKS_RECORDS_COUNT`: the number of lines; 0 if the run was triggered by the absence of records.
* `HEADWORKS_FILE`: for a file trigger, the exact path of the first file.

A run that starts `after` others receives their outcomes in the same way (`causes.py`).

Each preparation rewrites the file from the topic, so a repeated start gets the same input. The file is removed once the
run's exit is committed. Used by `hooks/standard.py`.
"""

import os
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec

from headworks.errors import Refused, Unavailable
from headworks.foundation import files
from headworks.home import Layout, watched_path
from headworks.model.escaping import unescape
from headworks.model.scheduling.trigger_input import EVENTS_TOPIC, TriggerInput
from headworks.native.files import set_owner
from headworks.records.record_fields import text_of
from headworks.system.runs.causes import with_output
from headworks.system.scheduling.streams_engine import StreamsEngine
lazy from headworks.system.scheduling.topic_records import reread  # most platforms have no data trigger


def write_run_input(
    streams: StreamsEngine,
    run: str,
    trigger_input: TriggerInput | None,
    owner: tuple[int, int] | None,
    causes: Iterable[bytes] = (),
) -> dict[str, str]:
    """Write the file and return the variables. Raises Refused if all of the run's input has been deleted.

    `causes` holds the records of upstream runs, which are used if there is no other input.
    """
    if trigger_input is None and not causes:
        return {}
    path = _path(streams.home, run)
    try:
        path.parent.mkdir(mode=0o711, parents=True, exist_ok=True)
        count = 0
        with files.replacing(path, durable=False) as file:
            if owner is not None:
                set_owner(file.fileno(), *owner)
            for line in _lines(streams, trigger_input) if trigger_input is not None else causes:
                file.write(line + b"\n")
                count += 1
    except OSError as error:
        raise Unavailable(
            f"cannot write the records of {run}: {error.strerror}", hint="check for a full disk"
        ) from error
    if trigger_input is not None and trigger_input.items and not count:
        raise Refused(
            f"cannot start {run}: its input, {trigger_input}, was already deleted",
            hint="increase the topic's `retention` or the task's `concurrency`",
            code="records_gone",
        )
    variables = {"HEADWORKS_RECORDS": str(path), "HEADWORKS_RECORDS_COUNT": str(count)}
    if trigger_input is not None and trigger_input.is_files and trigger_input.items:
        input_path = watched_path(streams.home, trigger_input.source) + unescape(trigger_input.items[0].place)
        variables["HEADWORKS_FILE"] = input_path.replace("/", os.sep)  # cmd.exe takes a slash for an option
    return variables


def remove_run_input(home: str, run: str) -> None:
    """Delete the input file of a finished run."""
    files.remove(_path(home, run))


def _path(home: str, run: str) -> Path:
    return Path(home, Layout.RUN_RECORDS, f"{run.replace('#', '-')}.jsonl")


def _lines(streams: StreamsEngine, trigger_input: TriggerInput) -> Iterator[bytes]:
    if trigger_input.is_files:
        return _files(watched_path(streams.home, trigger_input.source), trigger_input)
    lines = reread(streams, trigger_input)
    return with_output(Path(streams.home), lines) if trigger_input.source == EVENTS_TOPIC else lines


def _files(directory: str, trigger_input: TriggerInput) -> Iterator[bytes]:
    for item in trigger_input.items:
        path = os.fsencode(directory + unescape(item.place))
        yield msgspec.json.encode({"file": text_of(path), "time": item.at})
