"""Finds the time, the key and the fields in the cells of an export.

A signal is named by a column's title, or by the cells of `--signal-column`. A pattern such as `{key}.{field}` splits
that name. Whatever the layout, the result is frames: rows with a key, and the raw cells of some fields.
"""

import re
import shlex
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import reduce
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from headworks.connector_api.fields import FieldRule
from headworks.errors import Refused
from headworks.historian.loads.cells import LINE, VALUE, stripped
from headworks.historian.loads.names import NewName
from headworks.historian.loads.quality import QualityColumn, UndeclaredQualities, means_good
from headworks.history.changes.columns import COLUMNS_MAX
from headworks.model.signals.device_values import example
from headworks.model.signals.validity import QUALITY
from headworks.tabular.columns import BLANKS, possible_numbers
from headworks.tabular.dates import DATE_AND_TIME
from headworks.tabular.headers import matching_title
from headworks.tabular.layout import CsvOptions
from headworks.tabular.time_columns import PANDAS_INDEX, find_time_columns
from headworks.tabular.time_parts import Sample, TimeParts
from headworks.tabular.times import time_columns_of

LABELS_MAX = 10
SIGNAL_CHARS_MAX, WILDCARDS_MAX = 300, 3
_WINCC = {"VarName", "TimeString", "VarValue", "Validity"}
_WINCC_EVENT = r"^\$RT_[A-Z]+\$$"
_WILDCARDS = {"{key}": "(?P<key>.+)", "{field}": "(?P<field>.+)", "*": ".*?"}


class ExportOptions(NamedTuple):
    """The options of `hw topic load`. `period` is in milliseconds. Times are moved back by `stamp_offset_ms`."""

    csv: CsvOptions = CsvOptions()
    key: str | None = None
    signals: str | None = None
    signal_column: str | None = None
    value_column: str | None = None
    only: tuple[str, ...] = ()
    period: range = range(-(2**63), 2**63)
    quality_column: str | None = None
    good: tuple[str, ...] = ()
    stamp_offset_ms: int = 0
    names: Mapping[str, NewName] | None = None


class Frame(NamedTuple):
    """Arrays of equal length. `qualities` has the `Quality` of each row, if the file rates them."""

    keys: pa.Array
    times_ms: pa.Array
    lines: pa.Array
    cells: dict[str, pa.Array]
    qualities: pa.Array | None = None
    is_erased: pa.Array | None = None  # whether a bad quality has made the row's cells null


def with_titles(
    options: ExportOptions, rules: Mapping[str, FieldRule], names: Collection[str]
) -> tuple[ExportOptions, dict[str, FieldRule]]:
    """Spell the columns in the options and rules as the file does."""

    def title(name: str | None) -> str | None:
        return name and matching_title(name, names)

    filters = (text.partition("=") for text in options.only)
    csv = options.csv.with_titles(names)
    renamed = {"key", QUALITY}
    if options.signals or options.signal_column or options.names:  # so a field is not named by a title
        csv = csv._replace(strings=options.csv.strings)
    else:
        renamed |= rules.keys() - {"time"}
    options = options._replace(
        csv=csv,
        signal_column=title(options.signal_column),
        value_column=title(options.value_column),
        quality_column=title(options.quality_column),
        only=tuple(f"{title(name)}{equals}{value}" for name, equals, value in filters),
    )
    return options, {
        name: rule._replace(path=(matching_title(rule.path[0], names),)) if name in renamed else rule
        for name, rule in rules.items()
    }


def with_known_layout(options: ExportOptions, names: Collection[str], rules: Mapping[str, FieldRule]) -> ExportOptions:
    """Supply the options that the exports of InfluxDB and of WinCC's panels need, unless they are given."""
    key_column = rules["key"].path[0] if "key" in rules else options.csv.key_column
    used = {key_column, *(rule.path[0] for rule in rules.values()), *(text.partition("=")[0] for text in options.only)}
    if {"_time", "_field", "_value"} <= set(names) and not (options.signal_column or used & {"_field", "_value"}):
        return options._replace(signal_column="_field")
    if not _WINCC.issubset(names):
        return options
    if not (options.quality_column or options.good or "Validity" in used):
        options = options._replace(quality_column="Validity", good=("1",))
    if options.signal_column not in (None, "VarName") or used & {"VarName", "VarValue"}:
        return options
    signals = options.signals or (None if options.key or key_column or options.names else "{key}")
    return options._replace(signal_column="VarName", value_column=options.value_column or "VarValue", signals=signals)


class ExportShape:
    """`rules` has the `--field` definitions. `skipped` collects the columns and signals that are not loaded.

    `unlisted` collects the keys that `--names` lacks. With `has_days`, only the column `VALUE` has readings.
    """

    def __init__(
        self, sample: Sample, options: ExportOptions, rules: Mapping[str, FieldRule], *, has_days: bool = False
    ) -> None:
        self._sample, self._options = sample, options
        self._names = names = list(sample)
        self._pattern = _compiled(options.signals or "{field}")
        self._has_format = "time" in rules and bool(rules["time"].pattern)
        self._is_wincc = _WINCC.issubset(names)
        fields = {*options.csv.strings, *(rule.path[0] for name, rule in rules.items() if name != "time")}
        named = (options.csv.key_column, options.signal_column, options.value_column, options.quality_column)
        self.time_parts = self._find_time(rules.get("time"), {*fields, *filter(None, named)})
        self.time_columns = self.time_parts.columns
        self._tags = dict[tuple[str, ...], dict[str, str]]()  # of InfluxDB, by key and signal
        self._signal_names: Mapping[str, NewName] = {}
        self._key_names: Mapping[str, NewName] = {}
        self.unlisted, self.events = set[str](), 0
        self._key_column = self._find_key(rules["key"].path[0] if "key" in rules else options.csv.key_column)
        self._filters = defaultdict[str, list[str]](list)
        for name, _, value in (text.partition("=") for text in options.only):
            self._filters[self._existing(name)].append(value)
        used = {self.time_columns[0], self._key_column, *self._filters, PANDAS_INDEX}
        used |= set(self.time_columns) - fields
        self.quality = self._find_quality(rules.get(QUALITY))
        self.warning = ""
        is_rating_only = options.signal_column or (options.signals and (options.quality_column or options.good))
        if self.quality and is_rating_only:
            used.add(self.quality.name)
        self._others = [name for name in names if name not in used]
        self.skipped = set[str]()
        self._value_column = ""
        if has_days:
            self.skipped = set(self._others) - {VALUE, options.signal_column}
            self._others = [name for name in self._others if name not in self.skipped]
        if options.signal_column:
            self._others = [name for name in self._others if name != self._existing(options.signal_column)]
            self._value_column = self._find_value()
            self.skipped |= set(self._others) - {self._value_column}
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

    def _find_time(self, rule: FieldRule | None, reserved: Collection[str]) -> TimeParts:
        if rule and (path := rule.path[0]) != "time":
            columns, guessed = list(map(self._existing, time_columns_of(path, self._names))), []
        else:
            columns = find_time_columns(self._sample, reserved)
            guessed = [name for name in columns[1:] if name.lower() != "time"]
        has_zone = bool(rule and rule.zone)
        parts = TimeParts(columns, self._sample, reserved, has_format=self._has_format, has_zone=has_zone)
        parts.added[:0] = guessed
        if parts.is_range and self._options.stamp_offset_ms:
            raise Refused("its times are ranges, which are stored at their start", hint="omit --stamped end")
        return parts

    def _find_key(self, column: str | None) -> str:
        """`--names` renames the keys, unless it has fields or is the only source of keys. Then it lists the signals."""
        options = self._options
        sources = sum(map(bool, [column, options.key, "key" in self._pattern.groupindex]))
        listed = next(iter((options.names or {}).values()), None)
        titled = matching_title("key", self._names)
        if not sources and titled in self._names and not (listed and listed.key and listed.field):
            column, sources = titled, 1
        if options.names and listed and (listed.field or not sources):
            self._signal_names = options.names
            sources += bool(listed.key)
        else:
            self._key_names = options.names or {}
        if sources > 1:
            hint = "use only one of --key, --key-column, --signals '{key}', and --names with keys and fields"
            raise Refused("the key of its readings is given twice", hint=hint)
        if not sources:
            raise Refused("the key of its readings is unknown", hint=self._key_hint())
        return self._existing(column) if column else ""

    def _key_hint(self) -> str:
        taken = {*self.time_columns, self._options.signal_column, "_measurement", "_value"}
        texts = [name for name, cells in self._sample.items() if name not in taken and cells and all(cells)]
        hint = "for one device, add `--key NAME`; if each signal is a device, `--signals '{key}'`"
        if column := next((name for name in texts if re.search("[A-Za-z]{2}", self._sample[name][0])), None):
            hint += f"; if a column names the device, `--key-column {shlex.quote(column)}`"
        return f"{hint}; {self._listing}"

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
        declared = rule.good if rule else ()
        return QualityColumn(name, [*options.good, *declared, *(self._filters.pop(name) if name in selecting else ())])

    def _find_value(self) -> str:
        if self._options.value_column:
            return self._existing(self._options.value_column)
        candidates = [name for name in self._others if name.lower().lstrip("_") == VALUE] or self._others
        if len(candidates) != 1:
            hint = f"name it, as in `--value-column {shlex.quote(self.likely_value(candidates))}`; {self._listing}"
            raise Refused("its value column is unknown", hint=hint)
        return candidates[0]

    def likely_value(self, names: Sequence[str]) -> str:
        """The column with the most different numbers."""
        counts = {name: sum(bool(possible_numbers(text, ".,")) for text in set(self._sample[name])) for name in names}
        return max(counts, key=counts.__getitem__, default="COLUMN")

    def distinguishing_hint(self, rows: Sequence[Mapping[str, Any]]) -> str:
        """The remedy for rows with the same key and time, if they differ in a column of a few labels."""
        others = (name for name in (*self._others, *sorted(self.skipped)) if self._sample.get(name))
        variety = {name: len({row[name] for row in rows}) for name in others}
        differing = [name for name, count in variety.items() if count > 1]
        labels = [name for name in differing if _are_labels(self._sample[name])]
        if len(differing) < 2 or not labels:
            return ""
        name = max(labels, key=lambda name: (variety[name], -len(set(self._sample[name]))))
        only, column = shlex.quote(f"{name}={rows[0][name].strip()}"), shlex.quote(name)
        hint = f"they differ in {example(name)}; select one with `--only {only}`"
        if self._options.key:
            return f"{hint}, or replace --key by --key-column {column}"
        if self._key_column and not self._options.signal_column:
            value = shlex.quote(self.likely_value([other for other in differing if other != name]))
            hint += f", or load each as a field with `--signal-column {column} --value-column {value}`"
        return hint

    def selected(self, cells: pa.Table) -> pa.Table:
        """Without blank rows, and those that `--only` excludes."""
        if self._is_wincc:
            is_event = pc.match_substring_regex(stripped(cells["VarName"]), _WINCC_EVENT)
            self.events += is_event.true_count
            cells = cells.filter(pc.invert(is_event))
        for name, values in self._filters.items():
            is_selected = pc.is_in(stripped(cells[name]), pa.array(values))
            if is_selected.false_count and self.quality and name == self.quality.name:
                self.warning = f"--only drops rows by {example(name)}, which hides outages; use --good instead"
            cells = cells.filter(is_selected)
        is_blank = pa.repeat(True, len(cells))
        for column in map(cells.column, self._names):
            is_empty = pc.equal(stripped(column), "") if column.type == pa.string() else column.is_null()
            if not pc.any(is_blank := pc.and_(is_blank, is_empty)).as_py():
                return cells
        return cells.filter(pc.invert(is_blank))

    def time_cells(self, cells: pa.Table) -> pa.Array:
        """A date and a time of day, which may be just the hour, are joined by a space."""
        parts = [cells[name] for name in self.time_columns]
        if not parts[1:] and self.time_parts.is_plain:
            return parts[0].combine_chunks()
        texts = list(map(stripped, parts))
        if not self.time_parts.is_plain:
            encoded = pc.binary_join_element_wise(*texts, "\0").dictionary_encode()
            joined = (self.time_parts.join(text.split("\0")) for text in encoded.dictionary.to_pylist())
            return pa.array(joined, pa.string()).take(encoded.indices)
        if not self._has_format:
            texts[1] = pc.replace_substring_regex(texts[1], r"^(\d\d?)$", r"\1:00")
        return pc.utf8_trim_whitespace(pc.binary_join_element_wise(*texts, " "))

    def has_values(self, cells: pa.Table) -> pa.Array:
        """Whether each row has a cell that could be a reading."""
        columns = [self._value_column] if self._value_column else self._others
        blanks = pa.array(BLANKS)
        filled = (pc.invert(pc.is_in(stripped(cells[name]), blanks)) for name in columns)
        return reduce(pc.or_, filled, pa.repeat(False, len(cells)))

    def series(self, cells: pa.Table) -> list[tuple[str, ...]]:
        """What identifies each row, besides its time."""
        columns = [
            stripped(cells[name]).to_pylist() for name in (self._key_column, self._options.signal_column) if name
        ]
        return list(zip(*columns, strict=True)) if columns else [()] * len(cells)

    def frames(self, cells: pa.Table, times_ms: pa.Array) -> Iterator[Frame]:
        """Raises Refused."""
        keys = stripped(cells[self._key_column]) if self._key_column else pa.repeat(self._options.key or "", len(cells))
        lines = cells[LINE].combine_chunks()
        if self._key_column and (index := pc.index(keys, "").as_py()) >= 0:
            message = f"line {lines[index]} has no value in the key column {example(self._key_column)}"
            raise Refused(message, hint="fill it in, or delete the row")
        if self._options.signal_column == "_field":
            self._check_tags(cells)
        self.undeclared.observe(cells)
        qualities = self.quality.rate(stripped(cells[self.quality.name])) if self.quality else None
        rows = Frame(keys, times_ms, lines, {}, qualities)
        frames = self._by_signal(cells, rows) if self._options.signal_column else self._by_title(cells, rows)
        return map(self._renamed, frames) if self._key_names else frames

    def _check_tags(self, cells: pa.Table) -> None:
        """In InfluxDB, each measurement and each value of a tag has its own series."""
        identity = list(filter(None, [self._key_column, "_field"]))
        tags = [name for name in self._others if name != self._value_column]
        distinct = cells.group_by([*identity, *tags], use_threads=False).aggregate([(LINE, "min")])
        for row in distinct.to_pylist():
            first = self._tags.setdefault(tuple(row[name] for name in identity), row)
            if name := next((name for name in tags if row[name] != first[name]), None):
                hint = f"load one at a time, as with `--only {shlex.quote(f'{name}={first[name]}')}`, "
                hint += "and give each its own key or --field; to merge them, repeat --only"
                series = f"{example(first[name])} and {example(row[name])} of {example(name)}"
                message = f"line {row[LINE + '_min']}: {series} would merge in the field {example(row['_field'])}"
                raise Refused(message, hint=hint)

    def _renamed(self, frame: Frame) -> Frame:
        encoded, names = frame.keys.dictionary_encode(), self._key_names
        keys = encoded.dictionary.to_pylist()
        self.unlisted.update(key for key in keys if key not in names)
        renamed = pa.array([names[key].key if key in names else key for key in keys], pa.string())
        return frame._replace(keys=renamed.take(encoded.indices))

    def _split(self, signal: str) -> tuple[str | None, str | None]:
        """The key, if the pattern has one, and the field. Both are None for a signal that is skipped."""
        if len(signal) > SIGNAL_CHARS_MAX:
            raise Refused(f"the name {example(signal)} is longer than {SIGNAL_CHARS_MAX} characters")
        match = self._pattern.fullmatch(signal)
        if match and (listed := self._signal_names.get(signal)):
            return listed.key or match.groupdict().get("key"), listed.field or VALUE
        if not match or self._signal_names:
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
                pa.concat_arrays([rows.lines] * len(keys)),
                {field: pa.concat_arrays([by_key[key][field] for key in keys]) for field in by_key[keys[0]]},
                None if rows.qualities is None else pa.concat_arrays([rows.qualities] * len(keys)),
            )

    def _by_signal(self, cells: pa.Table, rows: Frame) -> Iterator[Frame]:
        signals = stripped(cells[self._options.signal_column]).dictionary_encode()
        keys, fields = zip(*map(self._split, signals.dictionary.to_pylist()), strict=True)
        if any(keys):
            rows = rows._replace(keys=pa.array(keys, pa.string()).take(signals.indices))
        encoded = pa.array(fields, pa.string()).dictionary_encode()
        if len(encoded.dictionary) > COLUMNS_MAX:
            raise Refused(f"it has more than {COLUMNS_MAX:,} fields", hint="make each signal a key: --signals '{key}'")
        numbers, values = encoded.indices.take(signals.indices), cells[self._value_column].combine_chunks()
        order = pc.sort_indices(numbers)  # stable, with the skipped signals last
        counts = {item["values"]: item["counts"] for item in numbers.value_counts().to_pylist()}
        start = 0
        for number, field in enumerate(encoded.dictionary.to_pylist()):
            own = order[start : start + counts[number]]
            start += counts[number]
            qualities = None if rows.qualities is None else rows.qualities.take(own)
            arrays = rows.keys.take(own), rows.times_ms.take(own), rows.lines.take(own)
            yield Frame(*arrays, {field: values.take(own)}, qualities)


def _are_labels(cells: Sequence[str]) -> bool:
    """Words, or integers that recur."""
    distinct = set(cells)
    if all(map(str.isdecimal, distinct)):
        return len(distinct) <= LABELS_MAX and len(cells) >= 2 * len(distinct)
    return not any(possible_numbers(text, ".,") or DATE_AND_TIME.fullmatch(text) or ":" in text for text in distinct)


def _compiled(pattern: str) -> re.Pattern[str]:
    parts = re.split(r"(\{key\}|\{field\}|\*)", pattern)
    names = [part for part in parts[1::2] if part != "*"]
    if not names or len(set(names)) < len(names) or len(parts[1::2]) > WILDCARDS_MAX:
        hint = "use {key}, {field} or both, and `*` for other text, three in all: '*/{key}.{field}'"
        raise Refused(f"--signals {example(pattern)} is not valid", hint=hint)
    return re.compile("".join(_WILDCARDS.get(part) or re.escape(part) for part in parts))
