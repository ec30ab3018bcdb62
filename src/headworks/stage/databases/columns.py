"""Maps record fields to column names. Pure.

Fields can have any name, but columns cannot: SQLite ignores case, and PostgreSQL truncates names to 63 bytes and
reserves some. A field must always map to the same column, even after a restart.

Read next: `tables.py`.
"""

import hashlib
from collections.abc import Collection
from typing import NamedTuple

HASH_CHARS = 8


class Naming(NamedTuple):
    """A database's rules for column names."""

    bytes_max: int
    reserved: frozenset[str] = frozenset()

    def _truncate(self, name: str, bytes_max: int) -> str:
        return name.encode()[:bytes_max].decode(errors="ignore")

    def distinct(self, field: str) -> str:
        """A column name that is unique to this field."""
        suffix = hashlib.sha256(field.encode()).hexdigest()[:HASH_CHARS]
        return f"{self._truncate(field, self.bytes_max - HASH_CHARS - 1)}_{suffix}"

    def columns(self, fields: Collection[str], known: Collection[str]) -> list[str]:
        """The column for each field: one of the `known` columns, or the name of a new one."""
        chosen = {field: field for field in fields if field in known}
        chosen |= {field: name for field in fields if field not in chosen and (name := self.distinct(field)) in known}
        spelled = {name.casefold(): name for name in known}
        taken = {name.casefold() for name in chosen.values()}
        for field in fields:
            if field not in chosen:
                name = f"value_{field}" if not field or field in self.reserved else field
                cut = self._truncate(name, self.bytes_max)  # as in a table created by hand
                is_usable = cut.casefold() not in taken and (cut == name or cut.casefold() in spelled)
                chosen[field] = spelled.get(cut.casefold(), name) if is_usable else self.distinct(field)
                taken.add(chosen[field].casefold())
        return [chosen[field] for field in fields]
