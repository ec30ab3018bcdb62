"""The finished files of a stage in a bucket. Read first: `history/files/storage.py`."""

from contextlib import AbstractContextManager, nullcontext, suppress

import pyarrow as pa
import pyarrow.parquet as pq

from headworks.connector_api.claims import Claim, Slot
from headworks.connectors.parquet.runtime.bucket import Bucket
from headworks.errors import Unavailable
from headworks.history.files.file_names import stage_names, tags_after
from headworks.history.files.storage import StoredFile

STATE = "_headworks"  # Spark, Athena and pyarrow skip names with a leading underscore
TAIL_BYTES = 32_768  # holds most footers
TRAILER_BYTES = 8  # the length of the footer, and the magic number


class BucketStorage:
    """`Storage` for a bucket."""

    def __init__(self, bucket: Bucket, prefix: str) -> None:
        self.bucket, self.prefix = bucket, prefix
        self._index = f"{STATE}/{prefix}/index"
        self._expiry = f"{STATE}/{prefix}/expired"
        self._states = f"{STATE}/{prefix}/states"

    def reading(self) -> AbstractContextManager[object]:
        return nullcontext()

    def list_files(self) -> list[StoredFile]:
        objects = self.bucket.objects()
        return [StoredFile(name, name.text, *objects[name.text]) for name in stage_names(self.prefix, objects)]

    def footer(self, file: StoredFile) -> pq.FileMetaData:
        tail = self._tail(file, TAIL_BYTES)
        if (size_bytes := int.from_bytes(tail[-TRAILER_BYTES:-4], "little") + TRAILER_BYTES) > len(tail):
            tail = self._tail(file, size_bytes)
        return pq.read_metadata(pa.BufferReader(tail))

    def _tail(self, file: StoredFile, size_bytes: int) -> bytes:
        offsets = range(file.size_bytes)[-size_bytes:]
        return self.bucket.read_range(file.location, offsets) if offsets else b""

    def content(self, file: StoredFile) -> bytes:
        return self.bucket.download(file.location)

    def writers(self) -> set[str]:
        return tags_after(f"{STATE}/{self.prefix}", self.bucket.names(STATE))

    def claim(self, writer: str) -> Claim:
        data, _ = self.bucket.read(name := f"{STATE}/{self.prefix}{writer}/claim")
        return Slot(name, data.decode(errors="replace"), {}).claim

    def read_index(self) -> bytes:
        return self.bucket.read(self._index)[0]

    def write_index(self, data: bytes) -> None:
        with suppress(Unavailable):
            self.bucket.upload(self._index, data)

    def read_expiry(self) -> bytes:
        return self.bucket.read(self._expiry)[0]

    def write_expiry(self, data: bytes) -> None:
        self.bucket.upload(self._expiry, data)

    def read_states(self) -> bytes:
        return self.bucket.read(self._states)[0]

    def write_states(self, data: bytes) -> None:
        self.bucket.upload(self._states, data)

    def delete(self, file: StoredFile) -> None:
        self.bucket.delete(file.location)
