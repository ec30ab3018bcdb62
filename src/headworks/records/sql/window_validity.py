"""Keeps invalid values out of a window's aggregates, and marks the results that lack some of their input. Pure.

The values of a bad record become null, which aggregates skip. The record itself stays, with the fields that only group
or select it, so a device that has failed for a whole window gets a result of nulls.

Read first: `records/doubtful_readings.py`. Read next: `window_query.py`.
"""

import re
from collections.abc import Callable, Iterable, Sequence

from headworks.model.signals.validity import QUALITY, Rating
from headworks.records.doubtful_readings import rated_at_most, ratings_of
from headworks.records.event_order import HISTORICAL, WRONG_CLOCK, time_headers_in
from headworks.records.result_fields import select_items
from headworks.records.sql.clauses import clauses_of, name_of
from headworks.records.sql.expressions import computes, usage_of
from headworks.records.sql.statements import columns_of
from headworks.records.sql.text import tokens_of
from headworks.records.typed_records import decode_fields, encode_exact
from headworks.streams.log.record_batch import Record

LATE_KEYS_MAX = 100_000
_GROUPING = re.compile(
    r"\b(?:group|partition)\s+by\b((?:\([^()]*\)|[^()])*?)(?=\b(?:having|order|limit|window|union)\b|\)|\Z|\([^()]*\()",
    re.IGNORECASE,
)


class WindowValidity:
    """For a normalized query. One that reads `quality` decides about bad records itself.

    `doubtful` has the keys of the current window's invalid and uncertain records, by their numbers.
    """

    def __init__(self, sql: str) -> None:
        usage = usage_of(sql)
        self._names, self._has_star = usage.names, usage.has_star
        self._is_active = QUALITY not in usage.names
        self._labels = _labels_of(sql)
        self._keeps_keys = _keeps_keys(sql)
        self._can_isolate = usage.names.isdisjoint(("having", "limit", "over"))
        self._late_keys = set[bytes | None]()
        self.doubtful = dict[int, bytes | None]()
        self._misdated_keys = set[bytes | None]()
        self._is_historical = True

    def begin(self) -> None:
        """Start the next window."""
        self.doubtful.clear()
        self._misdated_keys.clear()
        self._is_historical = True

    def note_late(self, records: Iterable[Record]) -> None:
        """Their windows have been written, so the next result of each key is marked instead."""
        if len(self._late_keys) < LATE_KEYS_MAX:
            self._late_keys.update(record.key for record in records)

    def screened(self, numbers: Sequence[int], records: Sequence[Record]) -> Sequence[Record]:
        """The records without their invalid values."""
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

    def marked(self, results: list[Record], results_of_doubtful: Callable[[], list[Record]]) -> list[Record]:
        """Mark the results of the groups that have doubtful or late records, or all if those groups are unknown."""
        if self._is_historical or self._misdated_keys:
            results = list(map(self._with_time_headers, results))
        if not (self.doubtful or self._late_keys):
            return results
        all_keys = {result.key for result in results}
        if self._keeps_keys and None not in all_keys:
            affected = {*self.doubtful.values(), *self._late_keys}
            self._late_keys -= all_keys
        elif self._can_isolate and not self._late_keys:
            affected = {result.key for result in results_of_doubtful()} or all_keys
        else:
            affected = all_keys
            self._late_keys.clear()
        return [_incomplete(result) if result.key in affected else result for result in results]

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
