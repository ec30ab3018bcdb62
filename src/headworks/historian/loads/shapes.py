"""Finds the time, the key and the fields in the cells of an export.

A signal is named by a column's title, or by the cells of `--signal-column`. A pattern such as `{key}.{field}` splits
that name. Whatever the layout, the result is frames: rows with a key, and the raw cells of some fields.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from headworks.connector_api.fields import FieldRule
from headworks.errors import Refused
from headworks.historian.loads.quality import QualityColumn, UndeclaredQualities, means_good
from headworks.history.changes.columns import COLUMNS_MAX
from headworks.model.signals.device_values import example
from headworks.model.signals.validity import QUALITY
from headworks.tabular.layout import CsvOptions

VALUE = "value"  # the field of a signal whose name is only a key
SIGNAL_CHARS_MAX, WILDCARDS_MAX = 300, 3
_TIME_TITLES = ("time", "timestamp", "datetime", "date", "_time", "t_stamp", "__index_level_0__")
_WILDCARDS = {"{key}": "(?P<key>.+)", "{field}": "(?P<field>.+)", "*": ".*?"}


class ExportOptions(NamedTuple):
    """The options of `hw topic load`. `period` is in milliseconds. Times are moved back by `stamp_offset_ms`."""

    csv: CsvOptions = CsvOptions()
    key: str | None = None
    signals: str | None = None
    signal_column: str | None = None
    value_column: str | None = None
    only: tuple[str, ...] = ()
    repeated_hour: str | None = None
    period: range = range(-(2**63), 2**63)
    quality_column: str | None = None
    good: tuple[str, ...] = ()
    stamp_offset_ms: int = 0


class Frame(NamedTuple):
    """Arrays of equal length. `qualities` has the `Quality` of each row, if the file rates them."""

    keys: pa.Array
    times_ms: pa.Array
    cells: dict[str, pa.Array]
    qualities: pa.Array | None = None


class ExportShape:
    """`rules` has the `--field` definitions. `skipped` collects the columns and signals that are not loaded."""

    def __init__(self, names: list[str], options: ExportOptions, rules: Mapping[str, FieldRule]) -> None:
        self._names, self._options = names, options
        self._pattern = _compiled(options.signals or "{field}")
        self.time_columns = self._find_time(rules.get("time"))
        self._key_column = self._find_key(rules["key"].path[0] if "key" in rules else options.csv.key_column)
        self._filters = defaultdict[str, list[str]](list)
        for name, _, value in (text.partition("=") for text in options.only):
            self._filters[self._existing(name)].append(value)
        used = {*self.time_columns, self._key_column, *self._filters, "__index_level_0__"}
        self.quality = self._find_quality(rules.get(QUALITY))
        self.warning = ""
        is_rating_only = options.signal_column or (options.signals and (options.quality_column or options.good))
        if self.quality and is_rating_only:
            used.add(self.quality.name)
        self._others = [name for name in names if name not in used]
        self.skipped = set[str]()
        self._value_column = ""
        if options.signal_column:
            self._others = [name for name in self._others if name != self._existing(options.signal_column)]
            self._value_column = self._find_value()
            self.skipped = set(self._others) - {self._value_column}
        elif options.value_column:
            raise Refused("--value-column needs --signal-column", hint="to name a field, use --field NAME=COLUMN")
        ratings = [] if self.quality else [name for name in self._others if name != self._value_column]
        self.undeclared = UndeclaredQualities(ratings)

    def _existing(self, name: str) -> str:
        if name not in self._names:
            raise Refused(f"it has no column {example(name)}", hint=self._listing)
        return name

    @property
    def _listing(self) -> str:
        return f"the columns are {', '.join(self._names)[:500]}"

    def _find_time(self, rule: FieldRule | None) -> list[str]:
        if rule and (path := rule.path[0]) != "time":
            return [path] if path in self._names else list(map(self._existing, path.split("+")))
        titled = {name.lower(): name for name in self._names if name.lower() in _TIME_TITLES[:-1]}
        if titled.keys() == {"date", "time"} and "key" not in self._names:
            return [titled["date"], titled["time"]]
        if "time" in self._names or len(titled) == 1:
            return ["time"] if "time" in self._names else list(titled.values())
        if not titled and _TIME_TITLES[-1] in self._names:  # the unnamed index of a pandas table
            return [_TIME_TITLES[-1]]
        raise Refused("its time column is unknown", hint=f"name it with --field time=COLUMN; {self._listing}")

    def _find_key(self, column: str | None) -> str:
        sources = sum(map(bool, [column, self._options.key, "key" in self._pattern.groupindex]))
        if not sources and "key" in self._names:
            return "key"
        if sources != 1:
            hint = f"use exactly one of --key, --key-column and --signals '{{key}}'; {self._listing}"
            raise Refused("the key of its readings is unknown", hint=hint)
        return self._existing(column) if column else ""

    def _find_quality(self, rule: FieldRule | None) -> QualityColumn | None:
        """`--only quality=Good` declares the good quality, because dropping the other rows would hide an outage."""
        options = self._options
        taken = {*self.time_columns, self._key_column, options.signal_column, options.value_column}
        selecting = [name for name, values in self._filters.items() if all(map(means_good, values))]
        titled = [name for name in self._names if name.lower() == QUALITY]
        defined = [rule.path[0]] if rule and rule.path[0] in self._names else []
        inferred = (name for name in (*defined, *selecting, *titled) if name not in taken)
        name = self._existing(options.quality_column) if options.quality_column else next(inferred, None)
        if name is None:
            if options.good:
                raise Refused("its quality column is unknown", hint=f"name it with --quality-column; {self._listing}")
            return None
        return QualityColumn(name, [*options.good, *(self._filters.pop(name) if name in selecting else ())])

    def _find_value(self) -> str:
        if self._options.value_column:
            return self._existing(self._options.value_column)
        candidates = [name for name in self._others if name.lower().lstrip("_") == VALUE] or self._others
        if len(candidates) != 1:
            raise Refused("its value column is unknown", hint=f"name it with --value-column; {self._listing}")
        return candidates[0]

    def selected(self, cells: pa.Table) -> pa.Table:
        """Without blank rows, and those that `--only` excludes."""
        for name, values in self._filters.items():
            is_selected = pc.is_in(_texts(cells[name]), pa.array(values))
            if is_selected.false_count and self.quality and name == self.quality.name:
                self.warning = f"--only drops rows by {example(name)}, which hides outages; use --good instead"
            cells = cells.filter(is_selected)
        is_blank = pa.repeat(True, len(cells))
        for column in cells.columns:
            is_empty = pc.equal(_texts(column), "") if column.type == pa.string() else column.is_null()
            if not pc.any(is_blank := pc.and_(is_blank, is_empty)).as_py():
                return cells
        return cells.filter(pc.invert(is_blank))

    def time_cells(self, cells: pa.Table) -> pa.Array:
        """A date and a time of day are joined by a space."""
        parts = [cells[name] for name in self.time_columns]
        return pc.binary_join_element_wise(*map(_texts, parts), " ") if parts[1:] else parts[0].combine_chunks()

    def series(self, cells: pa.Table) -> list[tuple[str, ...]]:
        """What identifies each row, besides its time."""
        columns = [_texts(cells[name]).to_pylist() for name in (self._key_column, self._options.signal_column) if name]
        return list(zip(*columns, strict=True)) if columns else [()] * len(cells)

    def frames(self, cells: pa.Table, times_ms: pa.Array) -> Iterator[Frame]:
        """Raises Refused."""
        keys = _texts(cells[self._key_column]) if self._key_column else pa.repeat(self._options.key or "", len(cells))
        if self._key_column and pc.equal(keys, "").true_count:
            raise Refused(f"a row has no value in the key column {example(self._key_column)}")
        self.undeclared.observe(cells)
        frame = Frame(keys, times_ms, {}, self.quality.rate(_texts(cells[self.quality.name])) if self.quality else None)
        return self._by_signal(cells, frame) if self._options.signal_column else self._by_title(cells, frame)

    def _split(self, signal: str) -> tuple[str | None, str | None]:
        """The key, if the pattern has one, and the field. Both are None for a signal that is skipped."""
        if len(signal) > SIGNAL_CHARS_MAX:
            raise Refused(f"the name {example(signal)} is longer than {SIGNAL_CHARS_MAX} characters")
        if not (match := self._pattern.fullmatch(signal)):
            if len(self.skipped) < COLUMNS_MAX:
                self.skipped.add(signal)
            return None, None
        return match.groupdict().get("key"), match.groupdict().get("field", VALUE)

    def _by_title(self, cells: pa.Table, rows: Frame) -> Iterator[Frame]:
        """Devices with the same fields share a frame."""
        by_key = defaultdict[str | None, dict[str, pa.Array]](dict)
        for title in self._others:
            key, field = self._split(title)
            if field is not None:
                if field in by_key[key]:
                    raise Refused(
                        f"{example(title)} gets the same key and field as another column", hint="check --signals"
                    )
                by_key[key][field] = cells[title].combine_chunks()
        alike = defaultdict[tuple[object, ...], list[str | None]](list)
        for key, fields in by_key.items():
            alike[tuple((name, values.type) for name, values in fields.items())].append(key)
        for keys in alike.values():
            yield Frame(
                pa.concat_arrays([rows.keys if key is None else pa.repeat(key, len(cells)) for key in keys]),
                pa.concat_arrays([rows.times_ms] * len(keys)),
                {field: pa.concat_arrays([by_key[key][field] for key in keys]) for field in by_key[keys[0]]},
                None if rows.qualities is None else pa.concat_arrays([rows.qualities] * len(keys)),
            )

    def _by_signal(self, cells: pa.Table, rows: Frame) -> Iterator[Frame]:
        signals = _texts(cells[self._options.signal_column]).dictionary_encode()
        keys, fields = zip(*map(self._split, signals.dictionary.to_pylist()), strict=True)
        if "key" in self._pattern.groupindex:
            rows = rows._replace(keys=pa.array(keys, pa.string()).take(signals.indices))
        encoded = pa.array(fields, pa.string()).dictionary_encode()
        if len(encoded.dictionary) > COLUMNS_MAX:
            raise Refused(f"it has more than {COLUMNS_MAX:,} fields", hint="make each signal a key: --signals '{key}'")
        numbers, values = encoded.indices.take(signals.indices), cells[self._value_column].combine_chunks()
        for number, field in enumerate(encoded.dictionary.to_pylist()):
            is_own = pc.equal(numbers, number)
            qualities = None if rows.qualities is None else rows.qualities.filter(is_own)
            yield Frame(
                rows.keys.filter(is_own), rows.times_ms.filter(is_own), {field: values.filter(is_own)}, qualities
            )


def _compiled(pattern: str) -> re.Pattern[str]:
    parts = re.split(r"(\{key\}|\{field\}|\*)", pattern)
    names = [part for part in parts[1::2] if part != "*"]
    if not names or len(set(names)) < len(names) or len(parts[1::2]) > WILDCARDS_MAX:
        hint = "use {key}, {field} or both, and `*` for other text, three in all: '*/{key}.{field}'"
        raise Refused(f"--signals {example(pattern)} is not valid", hint=hint)
    return re.compile("".join(_WILDCARDS.get(part) or re.escape(part) for part in parts))


def _texts(cells: pa.ChunkedArray) -> pa.Array:
    return pc.utf8_trim_whitespace(cells.combine_chunks().cast(pa.string())).fill_null("")
