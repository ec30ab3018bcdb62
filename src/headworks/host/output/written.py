"""Checks whether a run's output has reached its journal, for `hw run` and `hw logs`.

A program writes to plain files, and the system process moves their lines into the journal shortly afterwards.
"""

import time
from contextlib import suppress
from pathlib import Path

from headworks.names import instance_of, run_number
lazy from headworks.host.output.files import directory_of, raw_files, request_output
lazy from headworks.host.output.lines import decode_read
lazy from headworks.streams.log.journal_reader import JournalReader
lazy from headworks.streams.log.record_batch import unpack

OUTPUT_TIMEOUT_S = 2.0


def is_fully_journaled(home: Path, instance: str, above: int) -> bool:
    """Whether every byte that runs with a number above `above` have written so far is in the journal."""
    return _are_taken_over(home, instance, _raw_sizes(home, instance, above))


def wait_for_output(home: Path, run: str) -> None:
    """Wait briefly until a run's output so far is in the journal, since its last lines may still be pending."""
    instance, deadline = instance_of(run), time.monotonic() + OUTPUT_TIMEOUT_S
    written = _raw_sizes(home, instance, run_number(run) - 1)
    while not _are_taken_over(home, instance, written) and time.monotonic() < deadline:
        time.sleep(0.02)


def _raw_sizes(home: Path, instance: str, above: int) -> dict[str, int]:
    """The sizes of the raw files of runs numbered above `above`."""
    sizes = {}
    for file in raw_files(directory_of(home, instance)):
        if file.number > above:
            with suppress(FileNotFoundError):  # removed once it was consumed
                sizes[file.path.name] = file.path.stat().st_size
    return sizes


def _are_taken_over(home: Path, instance: str, sizes: dict[str, int]) -> bool:
    if not any(sizes.values()):
        return True
    directory = directory_of(home, instance)
    with JournalReader(directory / "log") as reader:
        last = reader.last_batch()
    positions = decode_read(unpack(last.data)[-1]) if last else {}
    are_journaled = all(
        positions.get(name, 0) >= size or not (directory / "stdio" / name).exists() for name, size in sizes.items()
    )
    if not are_journaled:
        request_output(directory)
    return are_journaled
