"""Encodes and decodes the contents of original files. Pure, so `arrow_calls.py` can run it in a child process."""

import io
import pickle
import sys
from collections.abc import Sequence

import pyarrow as pa
import pyarrow.parquet as pq

from headworks import __version__
from headworks.history.files.original_files import Encoded, Footer, RecordBuffer
from headworks.history.files.parquet_columns import Columns


def schema_of(footer: Footer) -> pa.Schema:
    """The columns with the metadata."""
    schema = pa.ipc.read_schema(pa.py_buffer(footer.columns)) if footer.columns else Columns(pa.schema([])).schema
    return schema.with_metadata(footer.metadata)


def _serialized(schema: pa.Schema) -> bytes:
    return bytes(schema.remove_metadata().serialize())


def decode_footer(tail: bytes) -> Footer:
    """`tail` is the end of a file."""
    schema = pq.read_schema(pa.BufferReader(tail))
    return Footer(_serialized(schema), schema.metadata or {})


def encode_footer(footer: Footer) -> bytes:
    """See `arrow_calls.py`."""
    file = io.BytesIO()
    pq.ParquetWriter(file, schema_of(footer)).close()
    return file.getvalue()


def encode_files(buffers: Sequence[RecordBuffer], footer: Footer) -> Encoded:
    """See `arrow_calls.py`."""
    before = schema_of(footer)
    columns, contents = Columns(before), []
    for buffer in buffers:
        buffer.write(file := io.BytesIO(), columns, footer.metadata)
        contents.append(file.getvalue())
    schema = columns.schema
    types = {field.name: (field.type, schema.field(field.name).type) for field in before}
    widened = {name: (str(old), str(new)) for name, (old, new) in types.items() if old != new}
    after = Footer(_serialized(schema), footer.metadata)
    last = encode_footer(after)
    return Encoded(contents, after, last, widened, columns.placeholders, columns.separated, columns.mixed)


def main() -> None:
    """Reads the name and the arguments of a function, and prints its result. The argument is the caller's version."""
    if sys.argv[1] != __version__:
        sys.exit("the installation has been updated")
    function, arguments = pickle.load(sys.stdin.buffer)
    pickle.dump(globals()[function](*arguments), sys.stdout.buffer)


if __name__ == "__main__":
    main()
