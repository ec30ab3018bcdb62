"""Carries the invalidity of a reading into the records that are derived from it. Pure.

`select level * 100 as cm` drops the field `quality`, and would turn a failed sensor's 0 into a valid one. Values stay
as the query makes them, so the doubt travels in a header. Read first: `model/signals/validity.py`.
"""

import re
from collections.abc import Iterable, Iterator, Sequence

from headworks.model.signals.validity import (
    INVALID_HEADER,
    PARTIAL_HEADER,
    QUALITY,
    QUALITY_HEADER,
    Quality,
    declared_quality,
    invalid_fields,
    invalid_header,
    quality_of_values,
)
from headworks.records.frames import Frame
from headworks.records.typed_records import decode_fields, encode_exact
from headworks.streams.log.record_batch import Headers, Record

PARTIAL = PARTIAL_HEADER, b"1"
_NOT_GOOD = re.compile(rb'(?:uality|UALITY)"\s*:\s*"(?![Gg]ood)')
_EXACTLY_BAD = re.compile(rb'(?:uality|UALITY)"\s*:\s*"bad"')


def is_rated_down(record: Record) -> bool:
    """A quick test, which every record passes that has bad quality or invalid fields."""
    return bool(_NOT_GOOD.search(record.value or b"")) or any(name == INVALID_HEADER for name, _ in record.headers)


def has_doubt(values: Iterable[bytes | None]) -> bool:
    """Whether any of these values may have another quality than good."""
    return bool(_NOT_GOOD.search(b"\0".join(filter(None, values))))


def rated_down(records: Sequence[Record]) -> Iterator[int]:
    """The positions of the records that have another quality than good. Most batches need only one search."""
    if has_doubt([record.value for record in records]):
        yield from (index for index, record in enumerate(records) if _NOT_GOOD.search(record.value or b""))


def with_doubt_of(source: Record, result: Record, *, is_void: bool = False, has_marker: bool = False) -> Record:
    """Mark a result with the quality of its source or, if only some values of that are invalid, mark its nulls.

    It `is_void` if the query has computed with text, and `has_marker` if it has read an outage marker as null.
    """
    if (fields := decode_fields(result.value)) is None or declared_quality(fields) is not None:
        return result
    given = decode_fields(source.value) or {}
    quality: Quality = "bad" if is_void or inherited_quality(source.headers) == "bad" else quality_of_values(given)
    added: dict[str, str] = {QUALITY_HEADER: quality} if quality != "good" else {}
    has_invalid = has_marker or declared_quality(given) == "bad" or INVALID_HEADER in dict(source.headers)
    if has_invalid and quality != "bad":
        unsent = given.keys() - (decode_fields(without_missing(source).value) or {}).keys()
        if nulls := [name for name, value in fields.items() if value is None and name not in unsent]:
            added[INVALID_HEADER] = invalid_header(nulls)
    kept = tuple(header for header in result.headers if header[0] not in added)
    return result._replace(headers=(*kept, *((name, text.encode()) for name, text in added.items())))


def with_bad_values_marked(records: Sequence[Record]) -> Sequence[Record]:
    """Mark the messages that would pass for a partly failed poll, of which only the nulls are invalid.

    A device that sends `{"level": 999, "celsius": null, "quality": "bad"}` also doubts its level.
    """
    values = records.values if isinstance(records, Frame) else [record.value for record in records]
    if not _EXACTLY_BAD.search(b"\0".join(filter(None, values))):
        return records
    return [_marked_bad(record) if _EXACTLY_BAD.search(record.value or b"") else record for record in records]


def _marked_bad(record: Record) -> Record:
    fields = decode_fields(record.value) or {}
    if declared_quality(fields) != "bad" or quality_of_values(fields) == "bad" or inherited_quality(record.headers):
        return record
    return record._replace(headers=(*record.headers, (QUALITY_HEADER, b"bad")))


def inherited_quality(headers: Headers) -> str:
    """The quality of the reading from which a record was derived; empty if it was good."""
    return next(((value or b"").decode(errors="replace") for name, value in headers if name == QUALITY_HEADER), "")


def without_missing(record: Record) -> Record:
    """A record without the nulls that `fields` has filled in, so that it replaces only the values that were sent.

    `{"celsius": null, "kwh": 2}` with the header `hw-partial` becomes `{"kwh": 2}`.
    """
    if PARTIAL not in record.headers or (fields := decode_fields(record.value, decimals=True)) is None:
        return record
    invalid = invalid_fields(dict(record.headers).get(INVALID_HEADER) or b"")
    sent = {name: value for name, value in fields.items() if value is not None or name in invalid}
    return record._replace(value=encode_exact(sent))


def with_quality_field(value: bytes, headers: Headers) -> bytes:
    """A value that declares its inherited quality itself."""
    if (QUALITY_HEADER, b"bad") in headers or (QUALITY_HEADER, b"uncertain") in headers:
        fields = decode_fields(value)
        if fields and declared_quality(fields) is None:
            return b'%b,"%b":"%b"}' % (value.rstrip()[:-1], QUALITY.encode(), inherited_quality(headers).encode())
        if fields and inherited_quality(headers) == "bad":  # in a spelling that also covers the fields with values
            return _EXACTLY_BAD.sub(lambda match: match[0].replace(b'"bad"', b'"Bad"'), value)
    return value
