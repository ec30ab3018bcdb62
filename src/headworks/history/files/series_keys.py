"""The keys of the series in archived rows. In a `per_node` topic, each also has the node that sent its readings."""

import pyarrow as pa
import pyarrow.compute as pc

from headworks.model.cluster.origin import NODE_HEADER

_SEPARATOR = "\0\n"
_ORIGIN = f'[{{,]"{NODE_HEADER}":"(?P<node>[^"]*)"'  # in the JSON of the headers, where other quotes are escaped


def record_key(series_key: str) -> str:
    """The key that the readings of a series have in their topic."""
    return series_key.partition(_SEPARATOR)[0]


def origin_of(series_key: str) -> str:
    """The node of a series, if it has one."""
    return series_key.partition(_SEPARATOR)[2]


def origins(rows: pa.Table) -> pa.ChunkedArray | pa.Array:
    """The node of each row, or null."""
    if "headers" not in rows.column_names:
        return pa.nulls(len(rows), pa.string())
    return pc.struct_field(pc.extract_regex(rows["headers"].cast(pa.string()), _ORIGIN), "node")


def series_keys(rows: pa.Table, *, per_node: bool) -> pa.ChunkedArray:
    """The key of each row's series."""
    keys = rows["key"].fill_null("")
    if not per_node:
        return keys
    return pc.coalesce(pc.binary_join_element_wise(keys, origins(rows), _SEPARATOR), keys)
