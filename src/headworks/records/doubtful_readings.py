"""Rates the fields of a record, and carries that rating into the records that are derived from it. Pure.

The rating is decided where a reading enters, and stored in headers. `rating_of` is the only reader of these, and also
rates the records that have passed no such place. `history/files/invalid_rows.py` is its counterpart for archived rows.

`select level * 100 as cm` drops the field `quality`, and would turn a failed sensor's 0 into a valid one. Values stay
as the query makes them, so the doubt travels in a header. Read first: `model/signals/validity.py`.
"""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import chain
from operator import itemgetter
from typing import Any

from headworks.model.signals.validity import (
    GOOD,
    INVALID_HEADER,
    PARTIAL_HEADER,
    QUALITY,
    QUALITY_HEADER,
    RATED_HEADER,
    SCOPE_HEADER,
    UNCERTAIN_HEADER,
    Quality,
    Rating,
    declared_quality,
    has_measurement,
    invalid_fields,
    invalid_header,
    is_outage_marker,
    quality_named,
    quality_text,
    worst,
)
from headworks.records.typed_records import TYPES_HEADER, decode_fields, encode_exact
from headworks.streams.log.record_batch import Headers, Record
from headworks.streams.log.record_columns import RecordColumns
lazy from headworks.records.result_fields import ProgramFields

PARTIAL = PARTIAL_HEADER, b"1"
SCOPED = SCOPE_HEADER, b"sent"
_RATING_HEADERS = frozenset({QUALITY_HEADER, INVALID_HEADER, UNCERTAIN_HEADER, RATED_HEADER})
_METADATA = frozenset({QUALITY, "arrival_time", "source_time"})
_OTHER_THAN_GOOD = rb'"(?<="[qQ].{7})\s*:\s*(?:"(?![Gg]ood)|[-\df])'
_NOT_GOOD = re.compile(b"uality" + _OTHER_THAN_GOOD)  # a literal prefix makes the search several times as fast
_NOT_GOOD_IN_CAPITALS = re.compile(b"UALITY" + _OTHER_THAN_GOOD)
_ONLY_NULLS = re.compile(rb'\{(?:\s*+"[^"]*+"\s*+:\s*+null\s*+,?+)++\}')
_EXACTLY_BAD = re.compile(rb'(?:uality|UALITY)"\s*:\s*"bad"')
_name = itemgetter(0)


def rating_of(record: Record) -> Rating:
    """The validity of a record's fields. Text in place of a number is left to the code that expects the number."""
    value = record.value or b""
    if not (_may_be_rated_down(value) or _ONLY_NULLS.match(value) or _has_rating(record.headers)):
        return GOOD
    headers, fields = dict(record.headers), decode_fields(value) or {}
    declared, nulls = declared_quality(fields), _nulls_in(fields)
    invalid = invalid_fields(headers.get(INVALID_HEADER) or b"[]")
    uncertain = invalid_fields(headers.get(UNCERTAIN_HEADER) or b"[]")
    if is_rated(declared, record.headers):
        declared = None
    elif TYPES_HEADER not in headers:  # no stage has filled in a null
        invalid += nulls if record.key and len(nulls) == len(fields) else ()
    elif declared == "bad" and nulls:  # a poll or a subscription; any other stage would have set `QUALITY_HEADER`
        declared = None
        invalid += () if SCOPE_HEADER in headers else nulls
    quality = worst(quality_named(declared), inherited_quality(record.headers))
    return Rating(quality, frozenset(map(str.casefold, invalid)), frozenset(map(str.casefold, uncertain)))


def ratings_of(records: Sequence[Record]) -> dict[int, Rating]:
    """The ratings other than `GOOD`, by position. A healthy batch needs only a few searches."""
    columns = RecordColumns.of(records)
    values = b"\0".join(filter(None, columns.values))
    headers = columns.headers[:1] if columns.has_same_headers else set(columns.headers)
    may_be_null = b"null" in values and _ONLY_NULLS.search(values)
    if not (may_be_null or _may_be_rated_down(values) or _has_rating(chain.from_iterable(headers))):
        return {}
    return {index: rating for index, rating in enumerate(map(rating_of, records)) if rating != GOOD}


def has_doubt(values: Iterable[bytes | None]) -> bool:
    """Whether any of these values may have another quality than good."""
    return _may_be_rated_down(b"\0".join(filter(None, values)))


def _may_be_rated_down(values: bytes) -> bool:
    return bool(_NOT_GOOD.search(values) or _NOT_GOOD_IN_CAPITALS.search(values))


def _has_rating(headers: Iterable[tuple[str, bytes | None]]) -> bool:
    return not _RATING_HEADERS.isdisjoint(map(_name, headers))


def _nulls_in(fields: Mapping[str, Any]) -> list[str]:
    return [name for name, value in fields.items() if value is None]


def is_rated(declared: Any, headers: Headers) -> bool:
    """Whether the headers have replaced a record's own quality. They do not if a later stage has changed it."""
    return declared is not None and (RATED_HEADER, quality_text(declared).encode()) in headers


def poll_headers(quality: Quality, invalid: Collection[str], uncertain: Collection[str] = ()) -> Headers:
    """The rating of a poll whose `quality` is that of its worst field."""
    lists = {INVALID_HEADER: invalid, UNCERTAIN_HEADER: uncertain}
    headers = [(header, invalid_header(names).encode()) for header, names in lists.items() if names]
    return (*headers, (RATED_HEADER, quality.encode())) if headers else ()


def with_nulls_marked(messages: Sequence[Record]) -> Sequence[Record]:
    """List the nulls that devices have sent, which a column cannot tell from missing fields, and scope bad messages."""
    if not _may_need_marks(b"\0".join(filter(None, RecordColumns.of(messages).values))):
        return messages
    return [_with_nulls_marked(message) if _may_need_marks(message.value or b"") else message for message in messages]


def _may_need_marks(values: bytes) -> bool:
    return b"null" in values or _may_be_rated_down(values)


def _with_nulls_marked(message: Record) -> Record:
    fields = decode_fields(message.value) or {}
    if quality_named(declared_quality(fields)) == "bad":
        message = with_scope(message, is_scoped=has_measurement(fields))
    return rated_at_most("good", message, _nulls_in(fields))


def with_scope(record: Record, *, is_scoped: bool) -> Record:
    """A bad record that concerns only the fields that were sent, or else all signals of its device."""
    others = tuple(header for header in record.headers if header not in (PARTIAL, SCOPED))
    return record._replace(headers=(*others, PARTIAL, SCOPED) if is_scoped else others)


def with_doubt_of(
    source: Record,
    result: Record,
    names: Collection[str] | None = None,
    *,
    is_void: bool = False,
    has_marker: bool = False,
    rater: ProgramFields | None = None,
) -> Record:
    """Mark a result with the rating of its source, unless it has a quality or a list of invalid fields of its own.

    `names` has the case-folded fields from which it was computed, if they are known. It `is_void` if the query has
    computed with text, and `has_marker` if it has read an outage marker as null. A `rater` rates each of its values.
    """
    fields, given = decode_fields(result.value) or {}, decode_fields(source.value) or {}
    declared, listed = declared_quality(fields), dict(result.headers).get(INVALID_HEADER)
    has_own_list = listed is not None and (INVALID_HEADER, listed) not in source.headers
    if result.value is None or declared not in (None, declared_quality(given)):
        return result
    whole = rating = rating_of(source)
    if names is not None:
        rating = Rating(rating.quality, rating.invalid.intersection(names), rating.uncertain.intersection(names))
    quality: Quality = "bad" if is_void else worst(rating.quality, "uncertain" if rating.uncertain else "good")
    if is_rated(declared, source.headers):
        result = _with_headers(result, {RATED_HEADER: quality_text(declared)})
    is_scoped = quality == "bad" and SCOPED in source.headers
    if is_scoped:
        result = with_scope(result, is_scoped=not _has_lost_numbers(given, fields, names))
    if has_own_list or (quality == "bad" and not is_scoped):
        return rated_at_most(quality, result)
    nulls = [name for name in _nulls_in(fields) if name.casefold() in whole.invalid]
    if has_marker or rating.invalid:
        unsent = given.keys() - (decode_fields(without_missing(source).value) or {}).keys()
        nulls = [name for name in _nulls_in(fields) if name not in unsent]
    if rater is None or is_scoped:
        return rated_at_most(quality, result, nulls)
    markers = {name.casefold() for name, value in given.items() if has_marker and is_outage_marker(value)}
    return _with_rated_values(result, source, whole._replace(invalid=whole.invalid | markers), rater, nulls)


def _has_lost_numbers(given: Mapping[str, Any], fields: Mapping[str, Any], names: Collection[str] | None) -> bool:
    """Whether a result has none of the numbers that were read, so that its nulls may stand for them."""
    read = {name: value for name, value in given.items() if names is None or name.casefold() in names}
    return has_measurement(read, counts_nulls=False) and not has_measurement(fields, counts_nulls=False)


def _with_rated_values(
    result: Record, source: Record, rating: Rating, rater: ProgramFields, nulls: Sequence[str]
) -> Record:
    """Replace the lists of the source's fields with those of the result's. See `Rating.substitutes`."""
    if not (rating.invalid or rating.uncertain):
        return rated_at_most(rating.quality, result)
    given, of_fields = folded_fields(source), rating._replace(quality="good")
    values = {name: value for name, value in folded_fields(result).items() if value is not None}
    qualities = {name: rater.quality(name, values[name], given, of_fields) for name in values.keys() - _METADATA}
    others = tuple(header for header in result.headers if header[0] not in (INVALID_HEADER, UNCERTAIN_HEADER))
    result = result._replace(headers=others)
    if len(distinct := set(qualities.values())) == 1:
        return rated_at_most(worst(rating.quality, *distinct), result, nulls)
    if doubtful := [name for name, quality in qualities.items() if quality != "good"]:
        result = _with_headers(result, {UNCERTAIN_HEADER: invalid_header(doubtful)})
    return rated_at_most(rating.quality, result, [*nulls, *(name for name in doubtful if qualities[name] == "bad")])


def folded_fields(record: Record) -> dict[str, Any]:
    """The fields by their case-folded names. A value that is not an object is the field `value`."""
    if (fields := decode_fields(record.value)) is None:
        fields = decode_fields(b'{"value":%b}' % (record.value or b"null")) or {"value": record.value}
    return {name.casefold(): value for name, value in fields.items()}


def rated_at_most(quality: Quality, record: Record, invalid: Collection[str] = ()) -> Record:
    """A record whose values have this quality or a lower one, and that lists some `invalid` fields."""
    added = {INVALID_HEADER: invalid_header(invalid)} if invalid else {}
    if quality != "good" and rating_of(record).quality not in (quality, "bad"):
        added[QUALITY_HEADER] = quality
    return _with_headers(record, added)


def with_own_quality(result: Record) -> Record:
    """Let a `quality` that a stage has computed apply to all fields, so that the result does not pass for a poll."""
    if not _EXACTLY_BAD.search(result.value or b""):
        return result
    declared = declared_quality(decode_fields(result.value) or {})
    return rated_at_most("bad", result) if declared == "bad" and not is_rated(declared, result.headers) else result


def rated_as_archived(row: Record, polled_keys: Collection[str]) -> Record:
    """Mark a record from an archive, which has not kept the header by which an unrated poll is recognized."""
    if not _EXACTLY_BAD.search(row.value or b""):
        return row
    if (row.key or b"").decode(errors="replace") in polled_keys and not _has_rating(row.headers):
        return row._replace(headers=row.headers + headers_of_poll(row.value or b""))
    return with_own_quality(row)


def _with_headers(record: Record, added: Mapping[str, str]) -> Record:
    if not added:
        return record
    kept = tuple(header for header in record.headers if header[0] not in added)
    return record._replace(headers=(*kept, *((name, text.encode()) for name, text in added.items())))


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
    """A value that shows its rating without the headers, for the device table. See `quality_of_values`."""
    if not _has_rating(headers) or not (fields := decode_fields(value)):
        return value
    rating, declared = rating_of(Record(None, value, headers)), declared_quality(fields)
    added = dict[str, str]()
    if declared is None and rating.quality != "good":
        added[QUALITY] = "Bad" if rating.quality == "bad" and None in fields.values() else rating.quality
    elif rating.quality == "bad":  # in a spelling that also covers the fields with values
        return _EXACTLY_BAD.sub(lambda match: match[0].replace(b'"bad"', b'"Bad"'), value)
    elif declared != "bad" and (nulls := [name for name in _nulls_in(fields) if name.casefold() in rating.invalid]):
        added[INVALID_HEADER] = invalid_header(nulls)
    return b"%b,%b" % (value.rstrip()[:-1], encode_exact(added)[1:]) if added else value


def headers_of_poll(value: bytes) -> Headers:
    """The rating of a value in which `bad` beside a null concerns only the nulls, as in the device table."""
    fields = (decode_fields(value) or {}) if _EXACTLY_BAD.search(value) else {}
    return poll_headers("bad", _nulls_in(fields))
