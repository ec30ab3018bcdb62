"""Keeps invalid values out of a window's aggregates, and marks the results that lack some of their input. Pure.

The values of a bad record become null, which aggregates skip. The record itself stays, with the fields that only group
or select it, so a device that has failed for a whole window gets a result of nulls.

Read first: `records/doubtful_readings.py`. Read next: `window_query.py`.
"""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Protocol

from headworks.model.signals.validity import QUALITY, Rating
from headworks.records.doubtful_readings import rated_at_most, ratings_of
from headworks.records.event_order import HISTORICAL, WRONG_CLOCK, time_headers_in
from headworks.records.result_fields import select_items
from headworks.records.sql.clauses import clauses_of, name_of
from headworks.records.sql.expressions import computes, usage_of
from headworks.records.sql.statements import METADATA_COLUMNS, columns_of, missing_columns
from headworks.records.sql.text import tokens_of
from headworks.records.typed_records import decode_fields, encode_exact
from headworks.streams.log.record_batch import Record

LATE_KEYS_MAX = 100_000
_GROUPING = re.compile(
    r"\b(?:group|partition)\s+by\b((?:\([^()]*\)|[^()])*?)(?=\b(?:having|order|limit|window|union)\b|\)|\Z|\([^()]*\()",
    re.IGNORECASE,
)


class Silences(Protocol):
    """Tracks when sampled devices were overdue, window by window."""

    def begin(self, window: range) -> None:
        """Start the next window."""

    def observe(self, records: Sequence[Record]) -> None:
        """Note records of the window, in any order."""

    def finish(self) -> set[bytes | None]:
        """End the window. Returns the devices that have records in it, but were overdue at some time."""

    def absent(self) -> Mapping[bytes | None, Record | None]:
        """The overdue devices without a record in the window, each with an earlier one if that is known."""

    def covers(self, late: Record) -> bool:
        """Whether the device was overdue for lack of this record, so that its window has been marked."""


class Isolation(Protocol):
    """Runs the query on a part of the window, which reveals the groups of that part."""

    def results_of_doubtful(self) -> list[Record]:
        """The results of the `doubtful` records."""

    def results_of_devices(self, keys: Collection[bytes | None], stand_ins: Sequence[Record]) -> list[Record] | None:
        """The results of the records of some keys, and of `stand_ins`. None if the query filters out all of them."""


class WindowValidity:
    """For a normalized query. One that reads `quality` decides about bad records itself.

    `doubtful` has the keys of the current window's invalid and uncertain records, by their numbers.
    """

    def __init__(self, sql: str, silences: Silences | None = None) -> None:
        self._silences = silences
        usage = usage_of(sql)
        self._names, self._has_star = usage.names, usage.has_star
        self._is_active = QUALITY not in usage.names
        self._labels = _labels_of(sql)
        fields = {name.casefold() for name in missing_columns(sql, METADATA_COLUMNS)}
        self._groups_by_fields = not self._labels.isdisjoint(fields)
        self._keeps_keys = _keeps_keys(sql)
        self._can_isolate = usage.names.isdisjoint(("having", "limit", "over"))
        self._late_keys = set[bytes | None]()
        self.doubtful = dict[int, bytes | None]()
        self._misdated_keys = set[bytes | None]()
        self._is_historical = True

    def begin(self, window: range) -> None:
        """Start the next window."""
        if self._silences:
            self._silences.begin(window)
        self.doubtful.clear()
        self._misdated_keys.clear()
        self._is_historical = True

    def note_late(self, records: Iterable[Record]) -> None:
        """Their windows have been written. Unless a silence has marked those, the key's next result is marked."""
        if len(self._late_keys) < LATE_KEYS_MAX:
            silences = self._silences
            self._late_keys.update(record.key for record in records if not (silences and silences.covers(record)))

    def screened(self, numbers: Sequence[int], records: Sequence[Record]) -> Sequence[Record]:
        """The records without their invalid values."""
        if self._silences:
            self._silences.observe(records)
        self._is_historical = self._is_historical and all(HISTORICAL in record.headers for record in records)
        if WRONG_CLOCK[0] in time_headers_in(records):
            self._misdated_keys.update(record.key for record in records if WRONG_CLOCK in record.headers)
        if not (self._is_active and (ratings := ratings_of(records))):
            return records
        screened = list(records)
        for index, rating in ratings.items():
            if self._has_star or rating.of(self._names) != "good":
                self.doubtful[numbers[index]] = records[index].key
            if rating.quality == "bad" or rating.substitutes:
                screened[index] = self._without_values(records[index], rating)
        return screened

    def _without_values(self, record: Record, rating: Rating) -> Record:
        if (fields := decode_fields(record.value, decimals=True)) is None:
            return record._replace(value=b'{"value":null}')
        columns = zip(fields, map(str.casefold, columns_of(fields)), strict=True)
        invalid = [name for name, column in columns if column not in self._labels and rating.of([column]) == "bad"]
        return record._replace(value=encode_exact(fields | dict.fromkeys(invalid)))

    def marked(self, results: list[Record], isolation: Isolation) -> list[Record]:
        """Mark the results of the groups that lack some of their input, or all if those groups are unknown."""
        if self._is_historical or self._misdated_keys:
            results = list(map(self._with_time_headers, results))
        all_keys = {result.key for result in results}
        affected = self._overdue_groups(all_keys, isolation) | self._doubtful_groups(all_keys, isolation)
        if not affected:
            return results
        return [_incomplete(result) if result.key in affected else result for result in results]

    def _overdue_groups(self, all_keys: set[bytes | None], isolation: Isolation) -> set[bytes | None]:
        if self._silences is None:
            return set()
        overdue = self._silences.finish()
        if self._keeps_keys and None not in all_keys:
            return overdue
        absent = self._silences.absent()
        if not (overdue or absent):
            return set()
        if self._groups_by_fields and None in absent.values():
            return all_keys
        stand_ins = [record or Record(key, b"{}", (), 0) for key, record in absent.items()]
        if (results := isolation.results_of_devices(overdue, stand_ins)) is None:
            return set()
        return {result.key for result in results} if results and self._can_isolate else all_keys

    def _doubtful_groups(self, all_keys: set[bytes | None], isolation: Isolation) -> set[bytes | None]:
        if not (self.doubtful or self._late_keys):
            return set()
        if self._keeps_keys and None not in all_keys:
            affected = {*self.doubtful.values(), *self._late_keys}
            self._late_keys -= all_keys
            return affected
        if self._can_isolate and not self._late_keys:
            return {result.key for result in isolation.results_of_doubtful()} or all_keys
        self._late_keys.clear()
        return all_keys

    def _with_time_headers(self, result: Record) -> Record:
        has_own_records = self._keeps_keys and result.key is not None
        is_misdated = result.key in self._misdated_keys if has_own_records else bool(self._misdated_keys)
        return result._replace(
            headers=result.headers + (HISTORICAL,) * self._is_historical + (WRONG_CLOCK,) * is_misdated
        )


def _incomplete(result: Record) -> Record:
    nulls = [name for name, value in (decode_fields(result.value) or {}).items() if value is None]
    return rated_at_most("uncertain", result, nulls)


def _keeps_keys(sql: str) -> bool:
    """Whether each result has the key of its records, or none."""
    return not computes(sql, "key") and "key" in _grouping_names(sql)


def _grouping_names(sql: str) -> set[str]:
    """The names by which records are grouped, also through the position or the alias of a result column."""
    names = {name for terms in _GROUPING.findall(sql) for name in _names_in(terms)}
    grouped = [item for at, item in enumerate(select_items(sql), 1) if item and {str(at), name_of(item[-1])} & names]
    return names.union(*(_names_in(" ".join(item)) for item in grouped))


def _labels_of(sql: str) -> set[str]:
    """The names that group records, or that only select them."""
    clauses = clauses_of(sql)
    where = _names_in("".join(clauses.pop("where", ())))
    elsewhere = _names_in("".join(term for terms in clauses.values() for term in terms))
    return _grouping_names(sql) | (set() if usage_of(sql).has_star else where - elsewhere)


def _names_in(sql: str) -> set[str]:
    return {name_of(token) for token in tokens_of(sql) if token.strip()}
