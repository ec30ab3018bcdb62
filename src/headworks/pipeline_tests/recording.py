"""Writes real records as a test. The expectations come from running that test, so it passes as written."""

from collections.abc import Iterable, Mapping, Sequence
from itertools import islice
from pathlib import Path
from pkgutil import resolve_name

from headworks.connector_api.lookups import LOOKUPS, parse_lookup
from headworks.errors import Refused
from headworks.foundation import files
from headworks.names import short
from headworks.operations.working_copy import WorkingCopy
from headworks.pipeline_tests.cases import STAGE_PREFIX, Entry, parse_cases
from headworks.pipeline_tests.differences import entry_of, entry_text, yaml_value
from headworks.pipeline_tests.discovery import SUFFIX
from headworks.pipeline_tests.execution import Execution
from headworks.records.sql.lookups import LookupRow
from headworks.stage.offline.runner import OfflineStage, stage_process
from headworks.stage.transforms.lookup_sources import Clients
from headworks.streams.log.record_batch import Record

LOOKUP_ROWS_MAX = 10_000
LookupRows = Mapping[str, Sequence[LookupRow]]


def current_lookup_rows(stage: OfflineStage, clients: Clients) -> LookupRows:
    """The rows of each lookup, from its real source."""
    tables = {}
    for table, text in stage.spec.lookups.items():
        address = parse_lookup(text)
        with stage_process(stage):
            contents = resolve_name(LOOKUPS[address.kind].constructor)(address, clients).read(None)
            tables[table] = list(islice(contents.rows, LOOKUP_ROWS_MAX + 1))
        if len(tables[table]) > LOOKUP_ROWS_MAX:
            message = f"cannot save the lookup {table}: it has more than {LOOKUP_ROWS_MAX:,} rows"
            raise Refused(message, hint="write the test yourself, with only the rows that it needs")
    return tables


def recorded_test(copy: WorkingCopy, stage: str, records: Sequence[Record], lookups: LookupRows, home: str) -> str:
    """The text of a test of one stage, given by its full name."""
    name = short(stage)
    subject = STAGE_PREFIX + name
    given = f"tests:\n  {name} on recorded input:\n"
    given += _section("lookups", {table: map(yaml_value, rows) for table, rows in lookups.items()})
    given += _section("input", {subject: (entry_text(entry_of(record)) for record in records)})
    draft = given + _section("expect", {subject: []}) + _section("dead_letters", {name: []})
    (case,) = parse_cases(draft, "the recorded test")
    execution = Execution(case, copy, home)
    execution.run()
    results, letters = (list(map(_expected_text, execution.actual(item))) for item in case.expectations)
    text = given + _section("expect", {subject: results}) + _section("dead_letters", {name: letters} if letters else {})
    parse_cases(text, "the recorded test")  # the results may exceed the limits of a file
    return text


def _expected_text(entry: Entry) -> str:
    return entry_text({key: entry[key] for key in ("key", "time", "value")})


def _section(key: str, lists: Mapping[str, Iterable[str]]) -> str:
    text = f"    {key}:\n" if lists else ""
    for name, items in lists.items():
        lines = "".join(f"\n        - {item}" for item in items)
        text += f"      {name}:{lines or ' []'}\n"
    return text


def save_test(name: str, text: str) -> Path:
    """Create `NAME.hwtest.yaml`. An existing file is never replaced."""
    path = Path(name.removesuffix(SUFFIX) + SUFFIX)
    try:
        with files.creating(path, mode=0o644) as file:
            file.write(text.encode())
    except OSError as error:
        raise Refused(f"cannot create {path}: {error.strerror}", hint="choose another name") from error
    return path
