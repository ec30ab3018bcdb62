"""Keeps captured changes valid for a replica when a stage transforms them.

A query can filter out an updated row, which the replica must then delete, or the record that ends a snapshot. The relay
numbers the inputs in a header to find those without a result. It adds records only for an upsert target, or for a topic
that is fed by `tables=`.

Read next: `records/captured_changes.py`, `stage/databases/table_replica.py`.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache

from msgspec.structs import replace

from headworks.connector_api.table_targets import is_table_pattern, source_table
from headworks.errors import Conflict
from headworks.model.stage.specs import Address, StageSpec
from headworks.records.captured_changes import (
    CHANGE_HEADER,
    END_KEY,
    INPUT_HEADER,
    CapturedChange,
    SourceColumns,
    change_of,
    deletion_of,
    non_key_fields,
    table_of,
    with_change,
)
from headworks.records.frames import Frame
from headworks.records.sql.expressions import Origin, computes, result_origins, usage_of
from headworks.records.sql.statements import ALONE, METADATA_COLUMNS, columns_of, missing_columns, state_references
from headworks.records.typed_records import CACHED_HEADERS_MAX, declared_types, decode_fields, without_types
from headworks.stage.capture.query_watch import QueryWatch
from headworks.stage.transforms.transform import Result
from headworks.streams.log.record_batch import Record, header_text

_FILTER = re.compile(r"\b(where|join|having|limit|except|intersect|json_each|json_tree)\b", re.IGNORECASE)
_CONVERSION = re.compile(r"\bcast\s*\(\s*([\w.`]+)\s+as\s+\w+\s*\)|\|\|\s*''(?!')", re.IGNORECASE)
_EXTRACTION = re.compile(r"\bvalue\s*->>?\s*'(?:\$\.)?(\w+)'|\bjson_extract\(value,\s*'\$\.(\w+)'\)", re.IGNORECASE)


class ChangeRelay:
    """Runs the transform of one delivery. Records that were not captured are unaffected."""

    def __init__(self, spec: StageSpec, target: Address, watch: QueryWatch | None = None) -> None:
        self._watch = watch
        self._spec, self._target = spec, target
        state = state_references(spec.sql, spec.lookups)
        self._sql = state.sql
        self._is_replica = "upsert" in target.options or is_table_pattern(target.name)
        self._sets_key = self._selects("key") or "key" in dict(spec.fields)
        self._is_traceable = bool(spec.sql) and not state.names and not self._selects("headers")
        self._keeps_types = bool(spec.sql) and not spec.fields and usage_of(self._sql).is_filter
        self._may_filter = not self._is_traceable or bool(_FILTER.search(self._sql))

    def _selects(self, column: str) -> bool:
        """Whether the query computes this metadata column."""
        return bool(self._sql) and computes(self._sql, column)

    def apply(self, transform: Callable[[Sequence[Record]], Result], records: Sequence[Record]) -> Result:
        """Transform a batch in one call. Raises Conflict if the query uses a column that the source has lost."""
        if not (self._spec.changes_records and _has_changes(records)):
            return transform(records)
        if self._watch is not None:
            self._watch.observe(records)
        records = [
            self._with_non_key(self._with_columns(record)) if record.value is None else record for record in records
        ]
        may_add = self._is_replica or (self._target.in_kafka and any(map(table_of, records)))
        is_traced = may_add and self._is_traceable
        if is_traced and any(map(self._needs_result, records)):
            result = self._apply_traced(transform, records)
        else:
            result = transform(records)
        keys = set() if self._sets_key else {record.key for record in records}
        keeps_end = is_traced or not self._may_filter
        outputs = [
            _relabeled(output, has_key=output.key in keys, keeps_end=keeps_end, keeps_types=self._keeps_types)
            for output in result.records
        ]
        return result._replace(records=outputs)

    def _needs_result(self, record: Record) -> bool:
        change = change_of(record)
        return bool(change and (record.value is None or change.last or (change.op == "update" and self._may_filter)))

    def _apply_traced(self, transform: Callable[[Sequence[Record]], Result], records: Sequence[Record]) -> Result:
        numbered = [
            record._replace(headers=(*record.headers, (INPUT_HEADER, b"%d" % index)))
            for index, record in enumerate(records)
        ]
        result = transform(numbered)
        groups = [list[Record]() for _ in records]
        for output in result.records:
            headers = tuple([header for header in output.headers if header[0] != INPUT_HEADER])
            groups[int(header_text(output, INPUT_HEADER))].append(output._replace(headers=headers))
        outputs = list[Record]()
        for index, (record, group) in enumerate(zip(records, groups, strict=True)):
            change = change_of(record)
            if change and change.op == "begin":
                self._check_columns(record)
            if change and (not group or change.op == "end"):
                outputs += self._substitutes(record, change, has_failed=index in result.failed)
            else:
                outputs += group
        return result._replace(records=outputs)

    def _substitutes(self, record: Record, change: CapturedChange, *, has_failed: bool) -> list[Record]:
        """The records that a replica needs for an input without a result."""
        if change.op == "end":
            return [record]
        if change.op == "snapshot" and change.last:
            return [with_change(record._replace(key=END_KEY, value=None), replace(change, op="end"))]
        if has_failed or self._sets_key:
            return []
        if change.op == "update" and self._target.options.get("truncate") != "false":
            deletion = deletion_of(decode_fields(record.value) or {}, change.key)
            return [self._with_non_key(with_change(record._replace(value=None), deletion))]
        # A query that names `value` handles tombstones itself, unless that is a column of the table.
        return [record] if record.value is None and ALONE in declared_types(record) else []

    def _with_columns(self, marker: Record) -> Record:
        """Name the missing columns in a snapshot's marker. Only a replica knows whether the table used to have them."""
        change = change_of(marker)
        if not (change and change.op == "begin" and (self._sql or self._spec.fields)):
            return marker
        if types := declared_types(marker):
            columns = change.columns or SourceColumns(tuple(map(str.casefold, columns_of(types))))
        elif change.columns and table_of(marker):
            columns = change.columns
        else:
            return marker
        if self._spec.fields or self._spec.lookups:
            paths = " ".join(f"{name} {path}" for name, path in self._spec.fields)
            words = {*columns.mentioned, *usage_of(self._sql).names, *re.findall(r"\w+", paths.casefold())}
            columns = replace(columns, mentioned=tuple(sorted(words - {*columns.present})))
        else:
            missing = {*columns.missing, *map(str.casefold, self._missing(columns.present))}
            columns = replace(columns, missing=tuple(sorted(missing)))
        return with_change(marker, replace(change, columns=columns))

    def _with_non_key(self, tombstone: Record) -> Record:
        """Tell a replica by which columns it must not look for the deleted row."""
        change = change_of(tombstone)
        if not (change and change.op == "delete" and self._sql):
            return tombstone
        return with_change(tombstone, replace(change, non_key=_non_key_results(self._sql, non_key_fields(tombstone))))

    def _missing(self, columns: Iterable[str]) -> list[str]:
        return missing_columns(self._sql, list({*METADATA_COLUMNS, ALONE, *columns}))

    def _check_columns(self, marker: Record) -> None:
        types, target = declared_types(marker), self._target
        is_applied = "upsert" in target.options and table_of(marker) in ("", source_table(target))
        if not types or not is_applied or self._spec.fields:
            return
        if missing := self._missing(columns_of(types)):
            message = f"cannot replace the rows of {target.name}: its source has no column {', '.join(missing)}"
            raise Conflict(message, hint=f"update the query; the columns are {', '.join(types)}")


@lru_cache(maxsize=CACHED_HEADERS_MAX)
def _non_key_results(sql: str, non_key: tuple[str, ...]) -> tuple[str, ...]:
    """The columns that a query computes, or takes from `non_key`. A mere conversion of the key still equals it."""
    sql = _CONVERSION.sub(r" \1 ", _EXTRACTION.sub(r"`\1\2`", sql))
    origins = result_origins(sql, {name: Origin(sources=(name,)) for name in usage_of(sql).names})
    copies = {name for name, origin in origins.items() if origin.sources and {*origin.sources}.isdisjoint(non_key)}
    return tuple(sorted({*non_key, *origins} - copies))


def _relabeled(output: Record, *, has_key: bool, keeps_end: bool, keeps_types: bool) -> Record:
    """Remove the claims of the headers that the transform has invalidated."""
    if (change := change_of(output)) is None:
        return output
    if change.op == "begin":
        if not keeps_types:
            output = output._replace(headers=without_types(output.headers))
        if not (keeps_end or table_of(output)):
            change = replace(change, op="truncate", last=False)
    elif has_key:
        return output
    return with_change(output, change if has_key else replace(change, key=()))


def _has_changes(records: Sequence[Record]) -> bool:
    if isinstance(records, Frame) and CHANGE_HEADER not in records.header_names:
        return False
    return any(change_of(record) for record in records if record.headers)
