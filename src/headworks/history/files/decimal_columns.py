"""Stores a column of doubles as DECIMAL, and restores it. Pure.

A sensor's 21.37 is a double whose low bits look random, so it compresses badly. The integer 2137 differs little from
its neighbours. Dividing it by 100 gives the same double again, because both operands are exact and a division is
correctly rounded. A column is converted only if that holds for all of its values in the file, bit for bit. NaN, an
infinity, -0.0 or one computed value such as 1/3 leaves it as it is.

Only the file differs: `row_groups.py` and `file_index.py` return doubles, so the column's type never changes.
"""

from collections.abc import Mapping

import pyarrow as pa
import pyarrow.compute as pc

PRECISION = 15  # every integer with this many digits is a double
SCALE_MAX = 9
HOLDS_DOUBLES = b"headworks.double"  # column metadata


class DecimalScales:
    """Finds the fewest decimal places for each column of doubles, given all rows of a file in parts."""

    def __init__(self, schema: pa.Schema) -> None:
        self._scales = {field.name: 0 for field in schema if field.type == pa.float64()}
        self._magnitudes = dict.fromkeys(self._scales, 0.0)

    def add(self, rows: pa.Table) -> None:
        """A value that fits a scale also fits each higher one, unless it gets too many digits."""
        for name, lowest in list(self._scales.items()):
            values = rows[name].drop_null().combine_chunks()
            scale = next((scale for scale in range(lowest, SCALE_MAX + 1) if _fits(values, scale)), None)
            self._magnitudes[name] = max(self._magnitudes[name], pc.max(pc.abs(values)).as_py() or 0.0)
            if scale is None or self._magnitudes[name] >= 10.0 ** (PRECISION - scale):
                del self._scales[name]
            else:
                self._scales[name] = scale

    @property
    def scales(self) -> Mapping[str, int]:
        """Those of the columns that can be converted."""
        return self._scales


def _unscaled(values: pa.Array, scale: int) -> pa.Array:
    return pc.round(pc.multiply(values, 10.0**scale)).cast(pa.int64(), safe=False)


def _divided(unscaled: pa.Array, scale: int) -> pa.Array:
    return pc.divide(unscaled.cast(pa.float64(), safe=False), 10.0**scale)


def _fits(values: pa.Array, scale: int) -> bool:
    restored = _divided(_unscaled(values, scale), scale)
    return bool(restored.view(pa.int64()).equals(values.view(pa.int64())))


def with_decimals(rows: pa.Table, scales: Mapping[str, int]) -> pa.Table:
    """The rows as a file stores them."""
    for name, scale in scales.items():
        field, decimal = rows.field(name), pa.decimal128(PRECISION, scale)
        values = _unscaled(rows[name].combine_chunks(), scale).cast(pa.decimal128(19, 0)).view(decimal)
        stored = field.with_type(decimal).with_metadata({**(field.metadata or {}), HOLDS_DOUBLES: b"true"})
        rows = rows.set_column(rows.schema.get_field_index(name), stored, values)
    return rows


def holds_doubles(field: pa.Field) -> bool:
    """Whether a stored column was converted, as opposed to declared as a decimal."""
    return pa.types.is_decimal(field.type) and HOLDS_DOUBLES in (field.metadata or {})


def restored_field(field: pa.Field) -> pa.Field:
    """The column that a stored one stands for."""
    if not holds_doubles(field):
        return field
    metadata = {key: value for key, value in field.metadata.items() if key != HOLDS_DOUBLES}
    return pa.field(field.name, pa.float64(), metadata=metadata or None)


def restored_schema(schema: pa.Schema) -> pa.Schema:
    """The columns that a file's schema stands for."""
    return pa.schema(map(restored_field, schema), schema.metadata)


def restored_rows(rows: pa.Table) -> pa.Table:
    """The inverse of `with_decimals`. Arrow's own cast is not correctly rounded."""
    for index, field in enumerate(rows.schema):
        if holds_doubles(field):
            unscaled = rows[index].combine_chunks().view(pa.decimal128(PRECISION, 0)).cast(pa.int64(), safe=False)
            rows = rows.set_column(index, restored_field(field), _divided(unscaled, field.type.scale))
    return rows
