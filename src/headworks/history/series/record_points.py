"""Extracts the readings of signals from records. Pure. `archive_points.py` does the same for their archived rows."""

from collections import defaultdict
from collections.abc import Sequence
from math import nan
from operator import itemgetter
from typing import Any

from headworks.history.series.documents import MISSING, column_at, decode_documents
from headworks.history.series.points import FOREIGN, Points, Rules, Signal, Wanted, points_of
from headworks.model.cluster.origin import NODE_HEADER
from headworks.model.signals.validity import (
    INVALID_HEADER,
    UNCERTAIN_HEADER,
    Rating,
    declared_quality,
    invalid_fields,
    quality_named,
    voids_values,
)
from headworks.records.doubtful_readings import SCOPED, has_doubt, inherited_quality, is_rated, rating_of
from headworks.records.event_order import RETAINED, WRONG_CLOCK
from headworks.records.sql.rows import plain_value
from headworks.records.typed_records import raw_types
from headworks.streams.log.record_batch import Fields, Headers, Record

_key, _value, _headers, _timestamp = map(itemgetter, range(4))


def with_keys(records: Sequence[Fields], wanted: Wanted) -> Sequence[Fields]:
    """The records of the wanted keys. An empty key stands for none."""
    if wanted.keys:
        keys = {key.encode() for key in wanted.keys}
        return [record for record in records if (_key(record) or b"") in keys]
    prefix = wanted.prefix.encode()
    return [record for record in records if (_key(record) or b"").startswith(prefix)] if prefix else records


def record_points(records: Sequence[Fields], wanted: Wanted, rules: Rules) -> dict[Signal, Points]:
    """A retained MQTT message is no reading, because its age is unknown."""
    records = sorted(with_keys(records, wanted), key=_timestamp)
    all_headers = set(map(_headers, records))
    if any(RETAINED in headers for headers in all_headers):
        records = [record for record in records if RETAINED not in _headers(record)]
    values, times_ms = list(map(_value, records)), list(map(_timestamp, records))
    documents = decode_documents(values)
    if MISSING in documents:
        documents = [
            _bare(record) if item is MISSING else item for record, item in zip(records, documents, strict=True)
        ]
    may_be_bad = any(map(inherited_quality, all_headers)) or has_doubt(values)
    may_be_uncertain = may_be_bad or any(UNCERTAIN_HEADER in dict(own) or WRONG_CLOCK in own for own in all_headers)
    ratings = list(map(_rating, records)) if may_be_uncertain else []
    rows_of_series = _rows_of_series(records, rules)
    points = dict[Signal, Points]()
    for field in wanted.fields:
        column = _column(documents, field)
        if may_be_bad or None in column:
            column = [_judged(*row, field, rules) for row in zip(records, documents, column, strict=True)]
        name = field.casefold()
        uncertain = bytes(rating.quality == "uncertain" or name in rating.uncertain for rating in ratings)
        is_sparse = MISSING in column
        for (key, node), own_rows in rows_of_series.items():
            if rows := [row for row in own_rows if column[row] is not MISSING] if is_sparse else own_rows:
                own_values = list(map(column.__getitem__, rows))
                own = points_of(map(times_ms.__getitem__, rows), own_values)
                points[Signal(key, field, node)] = own._replace(
                    uncertain=uncertain and bytes(map(uncertain.__getitem__, rows))
                )
    return points


def _rating(record: Fields) -> Rating:
    """A reading whose time is in doubt is uncertain, as in an archive."""
    rating = rating_of(Record(*record))
    return rating._replace(quality="uncertain") if WRONG_CLOCK in _headers(record) else rating


def _bare(record: Fields) -> Any:
    """The value of a record that is not JSON, such as `ON`."""
    value = plain_value(Record(*record))
    return MISSING if value is None or isinstance(value, bytes) else value


def _column(documents: Sequence[Any], field: str) -> Sequence[Any]:
    """Names match regardless of case, as in an archive."""
    column = column_at(documents, field)
    if MISSING not in column:
        return column
    names = set[str]().union(*(document for document in documents if type(document) is dict))
    for spelling in sorted(name for name in names if name != field and name.lower() == field.lower()):
        pairs = zip(column, column_at(documents, spelling), strict=True)
        column = [other if value is MISSING else value for value, other in pairs]
    return column


def _rows_of_series(records: Sequence[Fields], rules: Rules) -> dict[tuple[str, str], list[int]]:
    by_key, by_series = defaultdict[Any, list[int]](list), defaultdict[tuple[str, str], list[int]](list)
    for row, record in enumerate(records):
        by_key[record[0] or b""].append(row)
    for key, rows in by_key.items():
        name = key.decode(errors="backslashreplace")
        if rules.per_node:
            for row in rows:
                by_series[name, node_of(records[row])].append(row)
        else:
            by_series[name, ""] = rows
    return by_series


def node_of(record: Fields) -> str:
    """The edge node that has sent a record, if any."""
    return _header(_headers(record), NODE_HEADER)


def _header(headers: Headers, name: str) -> str:
    return (dict(headers).get(name) or b"").decode(errors="replace")


def _judged(record: Fields, document: Any, value: Any, field: str, rules: Rules) -> Any:
    """The value, NaN or `FOREIGN` for an invalid reading, or `MISSING` if the record says nothing about the field."""
    own = declared_quality(document) if type(document) is dict else None
    inherited = inherited_quality(_headers(record))
    is_bad = "bad" in (quality_named(own), inherited)
    ends_all = is_bad and SCOPED not in _headers(record)
    if value is MISSING:
        return FOREIGN if ends_all else MISSING
    if value is None:
        return nan if ends_all or _is_invalid_null(Record(*record), document, field) else MISSING
    if not is_bad:
        return value
    return nan if is_void(record, own, rules) else value


def is_void(record: Fields, declared: Any, rules: Rules) -> bool:
    """Whether even the values that a record has are invalid. `declared` is its field `quality`."""
    if inherited_quality(_headers(record)) == "bad":
        return True
    marks_nulls = (_key(record) or b"").decode(errors="replace") in rules.null_marking_keys
    return voids_values(declared, marks_nulls=marks_nulls) and not is_rated(declared, _headers(record))


def _is_invalid_null(record: Record, document: Any, field: str) -> bool:
    """A stage fills in null for a field that a message lacks. See `files/parquet_columns.py`."""
    if field.lower() in map(str.lower, invalid_fields(_header(record.headers, INVALID_HEADER))):
        return True
    has_only_nulls = type(document) is dict and all(value is None for value in document.values())
    return has_only_nulls and bool(record.key) and raw_types(record) is None
