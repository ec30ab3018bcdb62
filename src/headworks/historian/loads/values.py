"""Converts the cells of a field to its type.

A `Column` chooses the type from the first cells, and a later cell that does not fit rejects the file. Plain numbers are
converted by Arrow, and other cells by the column, once for each distinct value.
"""

import shlex
from collections.abc import Callable
from contextlib import suppress
from datetime import tzinfo
from decimal import Decimal
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from headworks.connector_api.fields import FieldRule
from headworks.historian.loads.cells import cast_at_once
from headworks.history.files.parquet_columns import arrow_type_of, storage_type
from headworks.model.records.field_types import FLOAT64, TEXT
from headworks.model.signals.device_values import PLACEHOLDERS
from headworks.model.signals.validity import OUTAGE_MARKERS, QUALITY
from headworks.stage.transforms.field_values import Converter
from headworks.tabular.columns import BLANKS, IDENTIFIER, MISSING, BadCell, Column
from headworks.tabular.layout import CsvOptions

SAMPLE_CELLS = 2000
_MISSING = MISSING | PLACEHOLDERS
_STARTS_LIKE_NUMBER = r"^[-+\x{2212}(<>.,]*\d"
_UNAVAILABLE = "unavailable"  # other markers, such as `unknown`, may be states
_USUAL_MISSING = pa.array(sorted({"NaN", *_MISSING, *map(str.upper, _MISSING)}))


class FieldReader:
    """Call `observe`, `resolve_types` and `read` for each part of a file. `stored` is the field's type in the history.

    In a Parquet file, which has no delimiter, strings stay strings.
    """

    def __init__(self, rule: FieldRule, options: CsvOptions, stored: pa.DataType | None, zone: tzinfo) -> None:
        self.rule = rule
        self._markers = (*options.nulls, *rule.nulls)
        self.is_quality = rule.name.lower() == QUALITY  # `Bad` is one of its values
        outages = {*(PLACEHOLDERS if self.is_quality else OUTAGE_MARKERS), *map(str.lower, self._markers), *BLANKS}
        is_text = rule.type == TEXT or rule.path[0] in options.strings or (not rule.type and stored == pa.string())
        decimal = options.decimal or (None if options.delimiter else ".")
        self.column = Column(rule.path[0], decimal, self._markers, is_string=is_text, outages=outages)
        self.column.is_declared, self.column.is_stored, self.column.is_signal = (
            bool(rule.type),
            stored is not None,
            True,
        )
        self.marker_in_text = ""  # an example
        self._converter, self._converted = Converter(rule, zone, self._refuse), ""
        self._is_inferred = not rule.type and stored is None
        self._trims_text = bool(options.delimiter)
        self._keeps_strings = self._is_inferred and not options.delimiter

    @property
    def is_text(self) -> bool:
        """Whether the field is known to be text."""
        return self.column.is_string

    @property
    def _needs_converter(self) -> bool:
        return bool(self.rule.type) and not self.is_text and (self.rule.type != FLOAT64 or self.rule.is_scaled)

    def observe(self, cells: pa.Array) -> None:
        """Show the column a sample, for as long as its type or decimal separator is unknown."""
        column = self.column
        if cells.type != pa.string() or column.is_string:
            return
        if self._keeps_strings:
            column.is_string = self._texts(cells).null_count < len(cells)
        elif not column.kind:
            for item in cells.drop_null().value_counts()[:SAMPLE_CELLS].to_pylist():
                column.observe(0, item["values"], item["counts"])
        if len(column.marks) == 2 and not column.is_string:
            separated = cells.filter(pc.or_(pc.match_substring(cells, "."), pc.match_substring(cells, ",")))
            for text in map(str.strip, separated.unique()[:SAMPLE_CELLS].to_pylist()):
                if not IDENTIFIER.fullmatch(text) and not column.is_missing(text):
                    column.observe_separator(0, text)

    def words_and_numbers(self, cells: pa.Array) -> tuple[pa.Array, pa.Array]:
        """Two masks: the cells that are text, and those that begin like a number. A missing value is in neither."""
        if _has_only_numerals(cells):  # the usual case, which needs no regular expression
            is_filled = pc.not_equal(cells, "").fill_null(False)
            return pa.repeat(False, len(cells)), is_filled
        texts = self._texts(cells)
        is_number = pc.match_substring_regex(texts, _STARTS_LIKE_NUMBER).fill_null(False)
        others = texts.filter(pc.invert(is_number)).unique().drop_null().to_pylist()
        words = [text for text in others if not self.column.is_missing(text)]
        is_word = pc.is_in(texts, pa.array(words, pa.string()))
        return is_word, is_number

    def _texts(self, cells: pa.Array) -> pa.Array:
        return _null_if(pc.utf8_trim_whitespace(cells), pa.array(["", *self._markers]))

    def invalid(self, cells: pa.Array, values: pa.Array) -> pa.Array:
        """Whether each cell is a marker, given the result of `read`. R's `NA` and a binary NaN only mean "empty"."""
        if self.is_text and values.type == pa.string() and not self.is_quality and not self.marker_in_text:
            texts = values.unique()[:SAMPLE_CELLS].drop_null().to_pylist()
            self.marker_in_text = next((text for text in texts if text.strip().lower() == _UNAVAILABLE), "")
        if self.is_quality or values.null_count == cells.null_count:
            return pa.repeat(False, len(cells))
        is_nulled = pc.and_(values.is_null(), pc.invert(cells.is_null(nan_is_null=True)))
        if cells.type != pa.string():
            return is_nulled
        blanks = pa.array(BLANKS.difference(filter(None, self._markers)), pa.string())
        return pc.and_not(is_nulled, pc.is_in(pc.utf8_trim_whitespace(cells), blanks))

    def read(self, cells: pa.Array) -> pa.Array:
        """Raises BadCell."""
        if cells.type != pa.string():
            values = self._without_markers(cells)
            if self._needs_converter:
                return self._declared(values)
            return (
                values.cast(pa.string()) if self.is_text and not pa.types.is_nested(values.type) else self._cast(values)
            )
        texts = self._texts(cells)
        if self.is_text:
            texts = texts if self._trims_text else pc.if_else(texts.is_null(), None, cells)
            return pc.replace_substring_regex(texts, r'^="(\d+)"$', r"\1")
        if self._needs_converter:
            return self._declared(texts)
        if self.rule.type or self.column.kind == "number":
            return self._cast(self._without_markers(self._read_numbers(texts)))
        return _mapped(texts, lambda distinct: pa.array(map(self.column.convert, distinct), pa.bool_()))

    def _cast(self, values: pa.Array) -> pa.Array:
        return values.cast(pa.float64(), safe=False) if self.rule.type == FLOAT64 else values

    def _read_numbers(self, texts: pa.Array) -> pa.Array:
        mark = max(self.column.marks) if len(self.column.marks) == 1 else ""
        numbers = _plain_numbers(texts, mark)
        if numbers is None:
            numbers = _plain_numbers(texts := _null_if(texts, _USUAL_MISSING), mark)
        if numbers is None:
            numbers = _mapped(texts, lambda distinct: _number_array(list(map(self._number, distinct))))
        if self._is_inferred and numbers.type == pa.int64():
            codes = texts.filter(pc.and_(pc.starts_with(texts, "0"), pc.greater(numbers, 0)))
            if len(codes):
                raise self.column.misfit(codes[0].as_py())
        return numbers

    def _number(self, text: str) -> Decimal | None:
        if (number := self.column.convert(text)) is None:
            return None
        if not isinstance(number, Decimal) or (self._is_inferred and text.isdecimal() and number >= 2**63):
            raise self.column.misfit(text)
        return number

    def _without_markers(self, values: pa.Array) -> pa.Array:
        """The marker -9999 also matches -9999.0, and pandas writes NaN for a missing value."""
        markers = self.column.null_numbers()
        if pa.types.is_floating(values.type):
            values = pc.if_else(pc.is_nan(values), None, values) if pc.is_nan(values).true_count else values
            return _null_if(values, pa.array(map(float, markers), values.type)) if markers else values
        if markers and (pa.types.is_integer(values.type) or pa.types.is_decimal(values.type)):
            is_marker = pc.is_in(values.cast(pa.float64(), safe=False), pa.array(map(float, markers)))
            return pc.if_else(is_marker, None, values)
        return values

    def _declared(self, cells: pa.Array) -> pa.Array:
        """The stages' converter gives the values that the same definition gives a live reading."""
        declared, markers = self.rule.type, self.column.null_numbers()
        assert declared is not None

        def convert(value: Any) -> Any:
            self._converted = str(value)
            if type(value) is str and self.column.is_missing(value):
                return None
            if type(value) is str and declared.kind not in ("boolean", "timestamptz", "json"):
                value = self._number(value)
            return None if value in markers else self._converter.convert(value)

        def convert_all(distinct: list[Any]) -> pa.Array:
            values = list(map(convert, distinct))
            return pa.array(values, arrow_type_of(storage_type(declared, values)))

        return _mapped(cells, convert_all)

    def _refuse(self, _: str, problem: str, __: str) -> None:
        hint = f"correct the --field, or use `--null {shlex.quote(self._converted[:80])}` for a missing value"
        raise BadCell(problem, self._converted, hint, self.column.name)


def _plain_numbers(texts: pa.Array, mark: str) -> pa.Array | None:
    """None unless Arrow reads all cells correctly. `mark` is the decimal separator, if it is known."""
    characters = texts.buffers()[2].to_pybytes()
    if characters.translate(None, b"0123456789-eE+" + mark.encode()):
        return None
    with suppress(pa.ArrowInvalid):
        if not characters.translate(None, b"0123456789-"):
            return cast_at_once(texts, pa.int64())
        return cast_at_once(pc.replace_substring(texts, ",", ".") if mark == "," else texts, pa.float64())
    return None


def _null_if(values: pa.Array, markers: pa.Array) -> pa.Array:
    is_marker = pc.is_in(values, markers)
    return pc.if_else(is_marker, None, values) if is_marker.true_count else values


def _mapped(cells: pa.Array, convert: Callable[[list[Any]], pa.Array]) -> pa.Array:
    encoded = cells.dictionary_encode()
    return convert(encoded.dictionary.to_pylist()).take(encoded.indices)


def _number_array(numbers: list[Decimal | None]) -> pa.Array:
    if all(number is None or (number.as_tuple().exponent == 0 and abs(number) < 2**63) for number in numbers):
        return pa.array([None if number is None else int(number) for number in numbers], pa.int64())
    return pa.array([None if number is None else float(number) for number in numbers], pa.float64())


def _has_only_numerals(cells: pa.Array) -> bool:
    """Whether an array of strings has nothing but digits, signs and decimal separators."""
    _, _, characters = cells.buffers()
    return not characters.to_pybytes().translate(None, delete=b"0123456789-+.,")
