"""Tells the keys that have only text, such as a recipe's name, from those that have numbers in the same field."""

from collections import defaultdict

import pyarrow as pa
import pyarrow.compute as pc

from headworks.connector_api.fields import NUMBER_KINDS
from headworks.historian.loads.values import FieldReader


class TextSignals:
    """`keys` has the keys with text, by the name of the field in the file. A key's first cells decide."""

    def __init__(self) -> None:
        self.keys = defaultdict[str, set[str]](set)
        self._numeric = dict[str, pa.Array]()

    def mask(self, reader: FieldReader, keys: pa.Array, cells: pa.Array) -> pa.Array | None:
        """Whether each row is of a text signal; None if there is none, or if the whole field is text."""
        name, declared = reader.column.name, reader.rule.type
        if reader.is_text or reader.column.kind == "boolean" or (declared and declared.kind not in NUMBER_KINDS):
            return None
        is_word, is_number = reader.words_and_numbers(cells)
        known = self._numeric.get(name, keys[:0])
        self._numeric[name] = numeric = pa.concat_arrays([known, keys.filter(is_number).unique()]).unique()
        if is_word.true_count and len(numeric):
            worded = keys.filter(is_word).unique()
            self.keys[name].update(worded.filter(pc.invert(pc.is_in(worded, numeric))).to_pylist())
        return pc.is_in(keys, pa.array(self.keys[name])) if self.keys.get(name) else None
