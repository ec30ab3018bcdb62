"""The transforms of a stage: none, SQL, a program, or a plugin (`plugin.py`).

A program reads records as JSON Lines on stdin and writes its results to stdout. It is started for each batch and exits
at end of input, like `jq` and `awk`. No output can therefore linger in its buffers, and no record counts as processed
until the program has exited successfully.

Read next: `records/sql/record_query.py`.
"""

import base64
import logging
import os
import subprocess
import threading
from codecs import BOM_UTF8
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from types import MappingProxyType
from typing import Any, NamedTuple, Protocol

import msgspec

from headworks.errors import Refused, Unavailable
from headworks.host.processes import process_tree
from headworks.model.escaping import encode_json
from headworks.model.records.field_types import FieldTypes
from headworks.model.stage.record_counts import Outcome, RecordCounts
from headworks.native import IS_WINDOWS, programs, signals
from headworks.records.record_fields import RecordFields
from headworks.records.sql.coverage import Coverage, missing_field_warnings
from headworks.records.sql.record_query import RecordQuery, without_stale_schema_ids
from headworks.records.sql.results import milliseconds
from headworks.records.typed_records import (
    NO_TYPES,
    decode_exact,
    encode_exact,
    raw_types,
    with_infinities,
    without_types,
)
from headworks.streams.log.record_batch import Record
lazy from headworks.stage.transforms.lookups import Lookups
lazy from headworks.stage.transforms.program_results import NO_TIME, Inheritance

PROGRAM_S_MAX = 300.0  # for one batch
STDERR_CHARS_MAX = 500
STOP_SIGNALS = (signals.TERM, signals.INT)
SIGNAL_S = 1.0  # a program may receive the stop signal this much earlier than its stage
log = logging.getLogger("headworks")


class Result(NamedTuple):
    """The output records, and the reason for each failed input by its index in the batch.

    `outcomes` has the indexes of the other inputs that were not simply delivered.
    """

    records: Sequence[Record]
    failed: Mapping[int, str] = MappingProxyType({})
    outcomes: Mapping[Outcome, Sequence[int]] = MappingProxyType({})

    def counts(self, received: int) -> RecordCounts:
        """Account for a batch of this size."""
        counts: dict[str, int] = {outcome: len(indexes) for outcome, indexes in self.outcomes.items()}
        dropped = sum(counts.values()) - counts.get("delivered_unmatched", 0)
        return RecordCounts(received, received - dropped - len(self.failed), dead=len(self.failed), **counts)

    def traced_back(self, origins: Sequence[int], failed: Mapping[int, str], received: int) -> Result:
        """Refer to the inputs of an earlier step, which `failed` on some. `origins` has the input behind each index.

        An input that became several records is delivered if any of them is.
        """
        if not failed and origins == range(received):
            return self
        failed = {**failed, **{origins[index]: reason for index, reason in self.failed.items()}}
        remaining = Counter(origins)
        by_input: dict[int, Outcome] = {index: "filtered" for index in range(received) if index not in remaining}
        for outcome, indexes in self.outcomes.items():
            for origin in map(origins.__getitem__, indexes):
                if outcome != "delivered_unmatched":
                    remaining[origin] -= 1
                if outcome == "delivered_unmatched" or not remaining[origin]:
                    by_input[origin] = outcome
        outcomes = dict[Outcome, list[int]]()
        for index, outcome in by_input.items():
            if index not in failed:
                outcomes.setdefault(outcome, []).append(index)
        return Result(self.records, failed, outcomes)


class Transform(Protocol):
    """Maps input records to output records. A transform may also have `lookups`."""

    def apply(self, topic: str, partition: int, records: Sequence[Record]) -> Result:
        """Transform a batch. Raises Refused if it fails as a whole, and smaller batches may succeed."""

    @property
    def warning(self) -> str:
        """A warning for the operator; usually empty."""


class Unchanged:
    """Passes records through."""

    warning = ""

    def apply(self, _: str, __: int, records: Sequence[Record]) -> Result:
        return Result(records)


class Sql:
    """A SELECT on each record. `types`: the field types in the schema of the target."""

    def __init__(self, sql: str, types: FieldTypes = NO_TYPES, lookups: Lookups | None = None) -> None:
        self.lookups = lookups
        self._new_query = partial(RecordQuery, sql, types, inherits_doubt=True)
        self._query = self._new_query()
        self._coverage = Coverage(self._query.sql)

    def _query_for(self, records: Sequence[Record]) -> RecordQuery:
        if not self._coverage.is_complete:
            self._coverage.observe(records)
        if self.lookups is not None and self.lookups.refresh():
            self._query = self._new_query(self.lookups.tables, self.lookups.reload_outdated)
        return self._query

    def apply(self, _: str, __: int, records: Sequence[Record]) -> Result:
        query = self._query_for(records)
        if (results := query.apply_batch(records)) is not None:
            return Result(results, outcomes=query.batch_outcomes)
        outputs: list[Record] = []
        failed: dict[int, str] = {}
        outcomes: dict[Outcome, list[int]] = {}
        for number, record in enumerate(records):
            try:
                results = query.apply(record)
            except Refused as error:
                failed[number] = error.message
                continue
            for result in results:
                outputs.append(without_stale_schema_ids(result, record))
            if not results or query.miss:
                outcomes.setdefault(query.outcome(results), []).append(number)
        return Result(outputs, failed, outcomes)

    @property
    def warning(self) -> str:
        missing = missing_field_warnings(self._query.unknown | self._coverage.unknown)
        of_lookups = list(self.lookups.tables.warnings.values()) if self.lookups else []
        return "; ".join(filter(None, missing + self._coverage.warnings + self._query.warnings + of_lookups))


def lookups_of(transform: Transform) -> Lookups | None:
    """The lookups that a transform reads, if any."""
    return getattr(transform, "lookups", None)


class WithOffsets:
    """Applies a transform to one record at a time, and gives each result the offset of its input."""

    def __init__(self, transform: Transform) -> None:
        self._transform = transform
        self.lookups = lookups_of(transform)

    def apply(self, topic: str, partition: int, records: Sequence[Record]) -> Result:
        outputs, failed = list[Record](), dict[int, str]()
        outcomes = dict[Outcome, list[int]]()
        for index, record in enumerate(records):
            result = self._transform.apply(topic, partition, [record])
            outputs += [output._replace(offset=record.offset) for output in result.records]
            if result.failed:
                failed[index] = result.failed[0]
            for outcome in result.outcomes:
                outcomes.setdefault(outcome, []).append(index)
        return Result(outputs, failed, outcomes)

    @property
    def warning(self) -> str:
        return self._transform.warning


class Program:
    """A program that reads and writes JSON Lines. `stopping` is set when the stage stops."""

    def __init__(
        self, command: Sequence[str], env: Mapping[str, str] | None = None, stopping: threading.Event | None = None
    ) -> None:
        self._command, self._env, self._stopping = list(command), env, stopping
        self._inheritance = Inheritance()

    @property
    def warning(self) -> str:
        return self._inheritance.warning

    def apply(self, topic: str, partition: int, records: Sequence[Record]) -> Result:
        if not records:
            return Result([])
        lines = [RecordFields(partition, record).line(topic) for record in records]
        inputs = dict(zip(lines, records, strict=True))
        try:
            completed = self._run(b"\n".join(lines) + b"\n")
        except OSError as error:
            raise Unavailable(f"cannot start {self._command[0]}: {error.strerror}") from error
        except subprocess.TimeoutExpired as error:
            raise Refused(f"{self._command[0]} timed out after {PROGRAM_S_MAX:.0f} s") from error
        number = signals.signal_of_exit(completed.returncode) or completed.returncode - 128  # as a shell reports it
        if self._stopping is not None and self._stopping.wait(SIGNAL_S if number in STOP_SIGNALS else 0.0):
            raise Unavailable(f"cannot finish a batch: {self._command[0]} was stopped with the stage")
        stderr = completed.stderr.decode("utf-8", "replace").strip()
        if completed.returncode:
            stderr = stderr[-STDERR_CHARS_MAX:]
            raise Refused(f"{self._command[0]} exited with status {completed.returncode}{stderr and ': '}{stderr}")
        if stderr:
            log.warning("%s", stderr)
        output_lines = filter(None, map(bytes.strip, completed.stdout.removeprefix(BOM_UTF8).split(b"\n")))
        input_types, results = {*map(raw_types, records)} - {None}, []
        for line in output_lines:
            if (result := inputs.get(line)) is None:
                result = record_of_line(line, NO_TIME)
                if raw_types(result) in input_types:  # copied from a record that the program has changed
                    result = result._replace(headers=without_types(result.headers))
            results.append(result)
        results = self._inheritance.of_batch(records, results)
        shortfall = range(len(results), len(records))  # a program does not report which inputs it dropped
        return Result(results, outcomes={"filtered": shortfall} if shortfall else {})

    def _run(self, lines: bytes) -> subprocess.CompletedProcess[bytes]:
        """Run the program. On a timeout, it is killed along with its descendants."""
        pipe = subprocess.PIPE
        env = self._env
        if IS_WINDOWS:  # like services, programs get no TZ there
            env = {name: value for name, value in (env or os.environ).items() if name != "TZ"}
        with programs.popen(self._command, env=env, stdin=pipe, stdout=pipe, stderr=pipe) as process:
            try:
                out, err = process.communicate(lines, PROGRAM_S_MAX)
            finally:
                for pid in process_tree(process.pid) if process.returncode is None else ():
                    with suppress(OSError):
                        signals.send(pid, signals.KILL)
        return subprocess.CompletedProcess(self._command, process.returncode, out, err)


def record_of_line(line: bytes, time_ms: int) -> Record:
    """Parse a line of program output. `time_ms` is the default timestamp."""
    try:
        fields = decode_exact(line)
    except (msgspec.DecodeError, ValueError, ArithmeticError, RecursionError) as error:
        raise Refused(
            f"the program wrote a line that is not valid JSON: {line[:80].decode('utf-8', 'replace')}"
        ) from error
    if not isinstance(fields, dict) or "value" not in fields:
        shown = line[:80].decode("utf-8", "replace")
        raise Refused(f'the program wrote a line without "value": {shown}', hint='write {"key": …, "value": …}')
    try:
        time_ms = time_ms if fields.get("time") is None else milliseconds(fields["time"])
        headers = fields.get("all_headers") or list((fields.get("headers") or {}).items())
        encoded_headers = tuple((str(name), value_bytes(value, encode_exact)) for name, value in headers)
        return Record(
            value_bytes(fields.get("key"), encode_exact),
            value_bytes(fields["value"], encode_exact),
            encoded_headers,
            time_ms,
        )
    except (TypeError, ValueError, AttributeError) as error:
        raise Refused(f"the program wrote a record with invalid `headers` or `base64`: {error}") from error


def value_bytes(value: Any, encode: Callable[[Any], bytes] = encode_json) -> bytes | None:
    """Encode a JSON value as a record's key, value or header."""
    if value is None or isinstance(value, bytes):
        return value
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, dict) and value.keys() == {"base64"}:
        return base64.b64decode(value["base64"])
    data = encode(value)
    return encode(with_infinities(value)) if b"null" in data else data
