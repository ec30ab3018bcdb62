"""Reports the nested fields and key patterns of a query that no record has matched, since they are probably misspelt.

Each is watched only until its first match, so a correct query pays nothing afterwards.
"""

import re
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from headworks.records.sql.clauses import name_of
from headworks.records.sql.functions import connect
from headworks.records.sql.statements import columns_of
from headworks.records.typed_records import decode_fields
from headworks.streams.log.record_batch import Record

KEY_RECORDS_MIN = 100  # before a key pattern is reported, because other keys may simply come first
_STRING = r"'(?:[^']|'')*'"
_NAME = r"`(?:[^`]|``)*`|\[[^\]]*\]|[^\W\d]\w*"
_COLUMN = r"(?<![\w.])(?:records\.)?"
_DEFAULTED = r"\b(?:coalesce|ifnull)\s*\((?:[^()]|\([^()]*\))*\)"
_NULL_TEST = r"[\s)]*\b(?:is\s+not\s+|is\s*|not\s*)null\b"
_USE = re.compile(
    rf"{_DEFAULTED}"  # the query expects these fields to be missing
    rf"|(?:{_COLUMN}(?P<root>{_NAME})(?P<arrows>(?:\s*->>?\s*(?:{_STRING}|\d+))+)"
    rf"|\bjson_extract\s*\(\s*{_COLUMN}(?P<argument>{_NAME})\s*,\s*(?P<path>{_STRING})\s*\))"
    rf"(?P<optional>{_NULL_TEST})?"
    rf"|(?P<negated>\bnot[\s(]+)?{_COLUMN}key\s+(?P<pattern>(?:like|glob)\s*{_STRING})(?!'|\s*(?:\||escape\b))"
    rf"|{_STRING}|{_NAME}",
    re.IGNORECASE,
)
_STEP = re.compile(r'"([^"]*)"|\[[^\]]*\]|([^.\[]+)')


class _Path(NamedTuple):
    """A column and the names within it. Array indexes are left out, because any element counts."""

    column: str
    names: tuple[str, ...]


class Coverage:
    """Watches the input of a normalized query. One thread observes, and any may read the properties."""

    def __init__(self, sql: str) -> None:
        uses = list(_USE.finditer(sql))
        optional = {path for use in uses if use["optional"] for path in _paths(use)}
        self._paths = {path for use in uses for path in _paths(use)} - optional
        self._missed = frozenset[_Path]()  # their column has occurred without them
        self._patterns = sorted({use["pattern"] for use in uses if use["pattern"] and not use["negated"]})
        self._records = 0
        guarded = [match[0] for match in re.finditer(rf"{_DEFAULTED}|(?:{_NAME}){_NULL_TEST}", sql, re.IGNORECASE)]
        self.optional = set(map(name_of, re.findall(_NAME, " ".join(guarded))))  # columns that may well be missing
        self._database: sqlite3.Connection | None = None

    @property
    def unknown(self) -> set[str]:
        """The nested fields that no record has had so far."""
        return {".".join((path.column, *path.names)) for path in self._missed}

    @property
    def warnings(self) -> list[str]:
        """A warning if none of the key patterns has matched."""
        patterns = " or ".join(f"`key {pattern}`" for pattern in self._patterns)
        return [f"no record so far matches {patterns}"] if patterns and self._records >= KEY_RECORDS_MIN else []

    @property
    def is_complete(self) -> bool:
        """Whether there is nothing left to observe."""
        return not (self._paths or self._patterns)

    def observe(self, records: Sequence[Record]) -> None:
        """Note the fields and keys of input records."""
        for path in list(self._paths):
            self._look_for(path, records)
        if self._patterns:
            self._match_keys({(record.key or b"").decode(errors="replace") for record in records})
            self._records += len(records)

    def _match_keys(self, keys: set[str]) -> None:
        self._database = self._database or connect()
        statement = "select " + " or ".join(f"?1 {pattern}" for pattern in self._patterns)
        with suppress(sqlite3.Error):  # the query fails in the same way, and reports it
            if any(self._database.execute(statement, (key,)).fetchone()[0] for key in keys):
                self._patterns = []

    def _look_for(self, path: _Path, records: Sequence[Record]) -> None:
        column, leaf = _spelling(path.column.removeprefix("value_")), _spelling(path.names[-1])
        for record in records:
            data = record.value or b""
            is_candidate = leaf in data if path in self._missed else column in data.lower()
            if not is_candidate or (fields := decode_fields(data)) is None:
                continue
            by_column = dict(zip(map(str.casefold, columns_of(fields)), fields.values(), strict=True))
            if (value := by_column.get(path.column)) is None:
                continue
            if _may_contain(value, path.names):
                self._paths.remove(path)
                self._missed -= {path}
                return
            self._missed |= {path}


def missing_field_warnings(names: set[str]) -> list[str]:
    """The warning about fields that no record has had, if there are any."""
    listed = ", ".join(f"`{name}`" for name in sorted(names))
    return [f"no record so far has the field {listed}"] if names else []


def _paths(use: re.Match[str]) -> Iterator[_Path]:
    names = list[str]()
    for literal in re.findall(_STRING, use["arrows"] or use["path"] or ""):
        steps = _STEP.findall(literal[1:-1].replace("''", "'").removeprefix("$"))
        names += [quoted or plain for quoted, plain in steps if quoted or (plain and not plain.isdecimal())]
    if names:
        yield _Path(name_of(use["root"] or use["argument"]), tuple(names))


def _spelling(name: str) -> bytes:
    """Bytes that JSON with this name must contain: the part before any character that might be escaped."""
    return re.split(r"[^\w -]", name, maxsplit=1, flags=re.ASCII)[0].encode()


def _may_contain(value: Any, names: Sequence[str]) -> bool:
    if not names:
        return True
    if isinstance(value, str):
        return names[-1] in value  # serialized JSON
    if isinstance(value, list):
        return any(_may_contain(element, names) for element in value)
    if not isinstance(value, dict):
        return False
    if names[0] in value:
        return _may_contain(value[names[0]], names[1:])
    numbered = [member for name, member in value.items() if name.isdecimal()]
    return ".".join(names) in value or _may_contain(numbered, names)  # the meaning of both depends on SQLite's version
