"""The named values in the records of a source, such as `meter.volts`. Pure.

A source reports its `ValueNaming` with its status. `signals/named_values.py` applies it to the device table, and
`stage/signals/named_values.py` streams the same values when the table is not enough.
"""

from datetime import datetime
from typing import Any

import msgspec

from headworks.model.report_limits import TEXT_MAX
from headworks.model.signals.validity import QUALITY, Quality

Scalar = float | int | bool | str | None
NamedReading = tuple[Scalar, float, Quality]  # the value, its time of arrival, and its quality
_decode_fields = msgspec.json.Decoder(dict[str, Any]).decode


class ValueNaming(msgspec.Struct, frozen=True, omit_defaults=True):
    """Each field of a record is the value `KEY.FIELD`, except for `columns`.

    With a `prefix`, each record is instead one change of the value `PREFIX.KEY`. It has no type for the keys in
    `booleans`, which are stored as 0 and 1, nor for those in `integers`, which may be stored as text.
    """

    columns: frozenset[str] = frozenset()
    prefix: str = ""
    booleans: frozenset[str] = frozenset()
    integers: frozenset[str] = frozenset()

    def names(self, key: str, value: bytes) -> list[str]:
        """The names of the values in a record."""
        if self.prefix:
            return [f"{self.prefix}.{key}"]
        return [f"{key}.{field}" for field in _fields_of(value) if field != QUALITY and field not in self.columns]

    def readings(self, key: str, value: bytes, time_ms: int) -> dict[str, NamedReading]:
        """The values in a record, by name. Only its headers show which fields of an uncertain poll are good."""
        fields = _fields_of(value)
        declared = fields.pop(QUALITY, "good")
        if self.prefix:
            return self._change(key, fields, declared)
        at = time_ms / 1000
        quality: Quality = "uncertain" if declared == "uncertain" else "good"
        return {
            f"{key}.{field}": (item, at, "bad" if item is None else quality)
            for field, item in fields.items()
            if field not in self.columns
        }

    def _change(self, key: str, fields: dict[str, Any], quality: Quality) -> dict[str, NamedReading]:
        """Empty for a record that an earlier configuration has shaped differently."""
        try:
            at = datetime.fromisoformat(fields["arrival_time"]).timestamp()
            value = fields["value"] if fields["text"] is None else fields["text"]
        except KeyError, TypeError, ValueError:
            return {}
        if key in self.booleans and value in (0, 1):
            value = bool(value)
        elif key in self.integers and isinstance(value, str) and value.removeprefix("-").isdecimal():
            value = int(value)
        return {f"{self.prefix}.{key}": (value, at, quality)}


def within_limits(value: Scalar) -> Scalar:
    """A reading as the values engine accepts it."""
    if isinstance(value, str):
        return value[:TEXT_MAX]
    if isinstance(value, int) and abs(value) >= 1 << 63:
        return float(value)
    return value


def _fields_of(value: bytes) -> dict[str, Any]:
    try:
        return _decode_fields(value)
    except msgspec.DecodeError, UnicodeDecodeError:
        return {}
