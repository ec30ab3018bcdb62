"""Converts the cells of a field to its type.

The first cells of an undeclared field decide between numbers, booleans and text, and a later cell that does not fit
rejects the file. Plain numbers are converted by Arrow, and other cells once for each distinct value.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable
from contextlib import suppress
from datetime import tzinfo
from decimal import Decimal
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from headworks.connector_api.fields import FieldRule
from headworks.errors import Refused
from headworks.historian.loads.cells import cast_at_once
from headworks.history.files.parquet_columns import arrow_type_of, storage_type
from headworks.model.records.field_types import FLOAT64, TEXT
from headworks.model.signals.device_values import PLACEHOLDERS, example
from headworks.model.signals.validity import OUTAGE_MARKERS, QUALITY
from headworks.stage.transforms.field_values import Converter
from headworks.tabular.columns import IDENTIFIER, MISSING, notation_hint, possible_numbers
from headworks.tabular.layout import CsvOptions

SAMPLE_CELLS = 2000
_MISSING = MISSING | PLACEHOLDERS
_UNAVAILABLE = "unavailable"  # other markers, such as `unknown`, may be states
_BOOLEANS = {"true": True, "false": False}
_USUAL_MISSING = pa.array(sorted({"NaN", *_MISSING, *map(str.upper, _MISSING)}))


class NumberFormat:
    """The decimal separator of a file. `marks` has both until a number shows which one it uses."""

    def __init__(self, decimal: str | None, delimiter: str) -> None:
        self.marks, self._delimiter = decimal or (".," if delimiter else "."), delimiter

    def observe(self, cells: pa.Array) -> None:
        """Look for a number that fits only one separator."""
        if len(self.marks) == 1 or cells.type != pa.string():
            return
        separated = cells.filter(pc.or_(pc.match_substring(cells, "."), pc.match_substring(cells, ",")))
        for text in map(str.strip, separated.unique()[:SAMPLE_CELLS].to_pylist()):
            marks = [mark for mark in self.marks if possible_numbers(text, mark)]
            if len(marks) == 1 and not IDENTIFIER.fullmatch(text):
                self.marks = marks[0]
                return

    def number(self, text: str) -> Decimal | None:
        """Raises Refused for a number such as 1,234 while the separator is unknown."""
        numbers = possible_numbers(text, self.marks)
        if len(numbers) > 1 and self._delimiter == "," and "," not in text:
            self.marks = "."
            return self.number(text)
        if len(numbers) > 1:
            hint = "specify the decimal separator with `--decimal .` or `--decimal ,`"
            raise Refused(f"{text[:80]} could have a decimal or a thousands separator", hint=hint)
        return next(iter(numbers), None)

    def plain_numbers(self, texts: pa.Array) -> pa.Array | None:
        """None unless Arrow reads all cells correctly."""
        characters = texts.buffers()[2].to_pybytes()
        if characters.translate(None, b"0123456789-eE+" + (self.marks.encode() if len(self.marks) == 1 else b"")):
            return None
        with suppress(pa.ArrowInvalid):
            if not characters.translate(None, b"0123456789-"):
                return cast_at_once(texts, pa.int64())
            return cast_at_once(pc.replace_substring(texts, ",", ".") if self.marks == "," else texts, pa.float64())
        return None


class FieldReader:
    """`stored` is the field's type in the history. In a Parquet file, which has no delimiter, strings stay strings."""

    def __init__(
        self, rule: FieldRule, options: CsvOptions, numbers: NumberFormat, stored: pa.DataType | None, zone: tzinfo
    ) -> None:
        self.rule, self._numbers = rule, numbers
        self._markers = (*options.nulls, *rule.nulls)
        self._is_quality = rule.name.lower() == QUALITY  # `Bad` is one of its values
        self._missing = _MISSING | {marker.lower() for marker in self._markers}
        self._missing |= set() if self._is_quality else OUTAGE_MARKERS
        self.marker_in_text = ""  # an example
        self._converter = Converter(rule, zone, self._refuse)
        self._kind = ""
        if rule.type == TEXT or rule.path[0] in options.strings or (not rule.type and stored == pa.string()):
            self._kind = "text"
        elif rule.type:
            self._kind = "number" if rule.type == FLOAT64 and not rule.is_scaled else "declared"
        self._is_inferred = not rule.type and stored is None
        self._keeps_strings = self._is_inferred and not options.delimiter

    @property
    def is_text(self) -> bool:
        """Whether its cells say nothing about the decimal separator."""
        return self._kind == "text"

    def invalid(self, cells: pa.Array, values: pa.Array) -> pa.Array:
        """Whether each cell is a marker, given the result of `read`. R's `NA` and a binary NaN only mean "empty"."""
        if self.is_text and values.type == pa.string() and not self._is_quality and not self.marker_in_text:
            texts = values.unique()[:SAMPLE_CELLS].drop_null().to_pylist()
            self.marker_in_text = next((text for text in texts if text.strip().lower() == _UNAVAILABLE), "")
        if self._is_quality or values.null_count == cells.null_count:
            return pa.repeat(False, len(cells))
        is_nulled = pc.and_(values.is_null(), pc.invert(cells.is_null(nan_is_null=True)))
        if cells.type != pa.string():
            return is_nulled
        blanks = pa.array({"", "NA", "na"}.difference(filter(None, self._markers)), pa.string())
        return pc.and_not(is_nulled, pc.is_in(pc.utf8_trim_whitespace(cells), blanks))

    def read(self, cells: pa.Array) -> pa.Array:
        """Raises Refused."""
        if cells.type != pa.string():
            values = self._without_markers(cells)
            if self._kind == "declared":
                return self._declared(values)
            return (
                values.cast(pa.string()) if self.is_text and not pa.types.is_nested(values.type) else self._cast(values)
            )
        texts = _null_if(pc.utf8_trim_whitespace(cells), pa.array(["", *self._markers]))
        self._kind = self._kind or self._kind_of(texts)
        if self.is_text:
            return pc.replace_substring_regex(pc.if_else(texts.is_null(), None, cells), r'^="(\d+)"$', r"\1")
        if self._kind == "declared":
            return self._declared(texts)
        if self._kind == "number":
            return self._cast(self._without_markers(self._read_numbers(texts)))
        return _mapped(texts, lambda distinct: pa.array(map(self._boolean, distinct), pa.bool_()))

    def _cast(self, values: pa.Array) -> pa.Array:
        return values.cast(pa.float64(), safe=False) if self.rule.type == FLOAT64 else values

    def _kind_of(self, texts: pa.Array) -> str:
        """Empty while all cells are missing."""
        sample = texts.unique().drop_null()[:SAMPLE_CELLS].to_pylist()
        if not (sample := [text for text in sample if self._keeps_strings or text.lower() not in self._missing]):
            return ""
        if self._keeps_strings or (self._is_inferred and any(map(IDENTIFIER.fullmatch, sample))):
            return "text"
        if any(possible_numbers(text, ".,") for text in sample):
            return "number"
        return "boolean" if all(text.lower() in _BOOLEANS for text in sample) else "text"

    def _read_numbers(self, texts: pa.Array) -> pa.Array:
        numbers = self._numbers.plain_numbers(texts)
        if numbers is None:
            numbers = self._numbers.plain_numbers(texts := _null_if(texts, _USUAL_MISSING))
        if numbers is None:
            numbers = _mapped(texts, lambda distinct: _number_array(list(map(self._number, distinct))))
        if self._is_inferred and numbers.type == pa.int64():
            codes = texts.filter(pc.and_(pc.starts_with(texts, "0"), pc.greater(numbers, 0)))
            if len(codes):
                raise self._misfit(codes[0].as_py())
        return numbers

    def _number(self, text: str) -> Decimal | None:
        if text.lower() in self._missing:
            return None
        if (number := self._numbers.number(text)) is None or (
            self._is_inferred and text.isdecimal() and number >= 2**63
        ):
            raise self._misfit(text)
        return number

    def _boolean(self, text: str) -> bool | None:
        if text.lower() not in self._missing and text.lower() not in _BOOLEANS:
            raise self._misfit(text)
        return _BOOLEANS.get(text.lower())

    def _marker_numbers(self) -> set[Decimal]:
        return {number for text in self._markers for number in possible_numbers(text, "," if "," in text else ".")}

    def _without_markers(self, values: pa.Array) -> pa.Array:
        """The marker -9999 also matches -9999.0, and pandas writes NaN for a missing value."""
        markers = self._marker_numbers()
        if pa.types.is_floating(values.type):
            values = pc.if_else(pc.is_nan(values), None, values) if pc.is_nan(values).true_count else values
            return _null_if(values, pa.array(map(float, markers), values.type)) if markers else values
        if markers and (pa.types.is_integer(values.type) or pa.types.is_decimal(values.type)):
            is_marker = pc.is_in(values.cast(pa.float64(), safe=False), pa.array(map(float, markers)))
            return pc.if_else(is_marker, None, values)
        return values

    def _declared(self, cells: pa.Array) -> pa.Array:
        """The stages' converter gives the values that the same definition gives a live reading."""
        declared, markers = self.rule.type, self._marker_numbers()
        assert declared is not None

        def convert(value: Any) -> Any:
            if type(value) is str and value.lower() in self._missing:
                return None
            if type(value) is str and declared.kind not in ("boolean", "timestamptz", "json"):
                value = self._number(value)
            return None if value in markers else self._converter.convert(value)

        def convert_all(distinct: list[Any]) -> pa.Array:
            values = list(map(convert, distinct))
            return pa.array(values, arrow_type_of(storage_type(declared, values)))

        return _mapped(cells, convert_all)

    def _misfit(self, text: str) -> Refused:
        column = self.rule.path[0]
        hint = notation_hint(text, column) or (
            f"use `--null {shlex.quote(text[:80])}` for a missing value, or `--string {shlex.quote(column)}` for text"
        )
        if possible_numbers(text, ".,") and not text.isdecimal():
            hint = "check --decimal; all numbers must have the same separator"
        kind = "boolean" if self._kind == "boolean" else "numeric"
        return Refused(f"{example(column)} is {kind}, but contains {example(text)}", hint=hint)

    def _refuse(self, _: str, problem: str, __: str) -> None:
        raise Refused(problem, hint="correct the --field, or declare a marker for missing values with `null=`")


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
