"""Redacts the input of a restricted query. Redacting only its result would let `upper(message)` reveal a secret.

The secrets never become part of a view or a table, where the query could read them. Instead, the rare file that has one
is replaced with a redacted copy, in which a number that equals a secret is null.
"""

import re
from collections.abc import Sequence, Set
from pathlib import Path

import duckdb
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from duckdb.sqltypes import DuckDBPyType

from headworks.foundation.redact import Redactor
from headworks.history.database import identifier
from headworks.history.files.secret_numbers import without_numbers

PREFIX_CHARS = 24  # of a secret, which suffice to find the candidates
_NUMERIC = ("smallint", "integer", "bigint", "ubigint", "float", "double", "decimal")
_JSON_TOKEN = re.compile(r'"(?:[^"\\]|\\.)*+"?|(-?\d[\d.eE+-]*)')  # a string, or a number


def redact_files(
    database: duckdb.DuckDBPyConnection, paths: Sequence[Path], redactor: Redactor, used: Set[str] | None, where: str
) -> None:
    """The paths are links or copies in a scratch directory. Only the `used` columns and the rows of `where` count."""
    relation = database.read_parquet([*map(str, paths)], union_by_name=True, hive_partitioning=False)
    types = zip(relation.columns, relation.types, strict=True)
    columns = {identifier(name): kind for name, kind in types if used is None or name.casefold() in used}
    pattern = "|".join(dict.fromkeys(_literal(form[:PREFIX_CHARS]) for form in redactor.forms))
    tests = [test for name, kind in columns.items() if (test := _test_for_secrets(name, kind, redactor))]
    if not tests:
        return
    source = "read_parquet($paths, union_by_name=1, hive_partitioning=0, filename='headworks.file')"
    query = f'select distinct "headworks.file" from (from {source} {where}) where {" or ".join(tests)}'
    secrets = {"pattern": pattern, "numbers": sorted(redactor.numbers)}
    parameters = {name: value for name, value in secrets.items() if any(test.endswith(f"${name})") for test in tests)}
    try:
        found = database.execute(query, {"paths": [*map(str, paths)], **parameters}).fetchall()
    except duckdb.Error as error:  # whose message may quote the pattern
        raise type(error)(redactor.known(str(error).partition(pattern[:PREFIX_CHARS])[0])) from None
    for (path,) in found:
        _replace_with_copy(Path(path), redactor)


def _test_for_secrets(column: str, kind: DuckDBPyType, redactor: Redactor) -> str:
    """A condition that ends with its parameter; empty if the column cannot hold a secret."""
    if kind.id == "varchar" and redactor.forms:
        return f"regexp_matches({column}, $pattern)"
    if kind.id in _NUMERIC and redactor.numbers:
        return f"list_has_any([{column}::double], $numbers)"
    if kind.id == "list" and str(kind).removesuffix("[]").lower() in _NUMERIC and redactor.numbers:
        return f"list_has_any({column}::double[], $numbers)"
    return ""


def _literal(text: str) -> str:
    return "".join(character if character.isalnum() else f"\\x{{{ord(character):x}}}" for character in text)


def _replace_with_copy(path: Path, redactor: Redactor) -> None:
    copy = path.with_suffix(".redacted")
    with pq.ParquetFile(path) as original, pq.ParquetWriter(copy, original.schema_arrow) as writer:
        for batch in original.iter_batches(use_threads=False):
            columns = [
                _redacted(column, redactor) if column.type == pa.string() else without_numbers(column, redactor.numbers)
                for column in batch.columns
            ]
            writer.write_batch(pa.record_batch(columns, schema=batch.schema))
    copy.replace(path)


def _redacted(column: pa.Array, redactor: Redactor) -> pa.Array:
    distinct = pc.unique(column)
    texts = [
        _redacted_text(text, redactor) if text and redactor.has_known(text) else text for text in distinct.to_pylist()
    ]
    return pa.array(texts, pa.string()).take(pc.index_in(column, distinct, skip_nulls=False))


def _redacted_text(text: str, redactor: Redactor) -> str:
    """Nested values must stay valid JSON. With the secret `4711`, the number 14711.5 in one becomes a string."""

    def quote_secret(token: re.Match[str]) -> str:
        return f'"{token[0]}"' if token[1] and redactor.has_known(token[0]) else token[0]

    return redactor.known(_JSON_TOKEN.sub(quote_secret, text) if text.startswith(("{", "[")) else text)
