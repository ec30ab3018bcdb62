"""Parquet files in an S3 bucket as the target of a stage: `date=2026-03-02/archive-000000042.parquet`.

A commit has a file for each date, and S3 cannot write several objects atomically. So a commit has three steps:

1. Upload the files to `_headworks/NAME/staged/` under unique names.
2. Replace `_headworks/NAME/last` if its ETag is unchanged. It holds the position, the schema and the staged names.
3. Move the files into place.

Opening the target repeats step 3, and rewrites `last` to fence earlier processes.

Read next: `target.py`, `connectors/parquet/runtime/bucket.py`.
"""

import json
import threading
import time
import uuid
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path

from headworks.connector_api.claims import TAG
from headworks.connectors.parquet.runtime.bucket import Bucket
from headworks.connectors.parquet.runtime.maintenance import Maintenance
from headworks.connectors.parquet.runtime.s3_storage import STATE, BucketStorage
from headworks.connectors.parquet.runtime.target import EVERY_S, NO_FOOTER, ParquetTarget, file_settings
from headworks.errors import Unavailable
from headworks.history.files import arrow_calls
from headworks.history.files.file_names import day_of
from headworks.history.files.lineage import DATES, date_counts
from headworks.history.files.origin import stage_origin
from headworks.history.files.original_files import Encoded, Footer, Head, RecordBuffer
from headworks.history.files.recorded_gaps import RecordedGaps
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import Address
from headworks.stage.route import Route

STAGED = b"headworks.staged"  # metadata of `last`: the final name of each staged file
NONCE = b"headworks.nonce"  # makes the ETag of each write unique
DATES_MAX = 4000
PUBLISH_S, POLL_S = 10.0, 0.1  # how long a reader waits for step 3


def date_directory(timestamp_ms: int) -> str:
    """The Hive-style partition of a record, in UTC. Dates are clamped to the years 1970 to 9999."""
    return f"date={day_of(timestamp_ms)}/"


class S3Target(ParquetTarget):
    """`Target` for a bucket."""

    def __init__(
        self,
        bucket: Bucket,
        name: str,
        every_s: float = EVERY_S,
        stopping: threading.Event | None = None,
        *,
        by_date: bool = False,
    ) -> None:
        super().__init__(bucket.shown, name, every_s, stopping)
        self._bucket, self._by_date, self._etag = bucket, by_date, ""
        self._head, self._staging = f"{STATE}/{name}/last", f"{STATE}/{name}/staged"
        self._handshake = None  # a bucket accepts no corrections
        self._staged: dict[str, str] = {}
        self._dates, self._new_dates = Counter[str](), Counter[str]()

    def open(self, _: str, partitions: Sequence[int]) -> dict[int, Position]:
        self.close()
        self._bucket.check_conditional_writes(self._staging)
        self.load()
        leftovers = set(self._bucket.names(self._staging))  # listed before fencing, so none belongs to a successor
        committed = json.loads(self._footer.metadata.get(STAGED, "{}"))
        self._staged = {name: final for name, final in committed.items() if name in leftovers}
        self._store(self._next_footer(self._number))
        for name in leftovers - committed.keys():
            self._bucket.delete(name)
        return {number: position for number, position in self.written.items() if number in partitions}

    def load(self) -> dict[int, Position]:
        """Read the stored positions without fencing. If `last` was deleted, the newest file has them."""
        self._number, self.written, self._footer = 0, {}, NO_FOOTER
        self._recorded = RecordedGaps()
        data, self._etag = self._bucket.read(self._head)
        if self._etag:
            self._resume_from(data, self._head, 0)
        elif numbered := [
            (int(match[1]), name)
            for name in self._bucket.names()
            if (match := self._pattern.fullmatch(name.partition("/")[2] if name.startswith("date=") else name))
        ]:
            number, name = max(numbered)
            self._resume_from(self._bucket.download(name), name, number)
        self._positions, self._stored = dict(self.written), dict(self.written)
        self._dates, self._new_dates = Counter(date_counts(self._footer)), Counter[str]()
        return self.written

    def head(self) -> Head:
        """Also waits until the files of the commit are in place."""
        head, deadline = super().head(), time.monotonic() + PUBLISH_S
        staged = json.loads((head.schema.metadata or {}).get(STAGED, "{}"))
        while staged.keys() & self._bucket.names(self._staging):
            if time.monotonic() > deadline:
                message = f"cannot read {self._bucket.shown}: its last commit is unfinished"
                raise Unavailable(message, hint="start the stage, which finishes it")
            time.sleep(POLL_S)
        return head

    def _write_files(self, footer: Footer) -> Encoded:
        self._staged, buffers = {}, dict(self._partitions())
        encoded = arrow_calls.encode_files(list(buffers.values()), footer)
        for directory, content in zip(buffers, encoded.contents, strict=True):
            name = f"{self._staging}/{uuid.uuid4().hex}"
            self._bucket.upload(name, content)
            self._staged[name] = directory + self._path(self._number + 1).name
        if self._by_date:
            self._new_dates = Counter(name.removeprefix("date=").partition("/")[0] for name in self._staged.values())
        return encoded

    def _partitions(self) -> Iterator[tuple[str, RecordBuffer]]:
        """In name order, so that the last file has the widest schema."""
        if not self._by_date:
            yield "", self._buffer
            return
        buffers = defaultdict[str, RecordBuffer](RecordBuffer)
        for group in self._buffer.groups():
            for record in group:
                buffers[date_directory(record.timestamp_ms)].add((record,))
        yield from sorted(buffers.items())

    def _store(self, footer: Footer, content: bytes = b"") -> None:
        """Commit, and publish the staged files. The head has more metadata than `content`."""
        dates = dict(sorted((self._dates + self._new_dates).items())[-DATES_MAX:])
        added = {STAGED: json.dumps(self._staged), NONCE: uuid.uuid4().hex, DATES: json.dumps(dates)}
        metadata = {**footer.metadata, **{name: text.encode() for name, text in added.items()}}
        head = arrow_calls.encode_footer(Footer(footer.columns, metadata))
        if not (etag := self._bucket.swap(self._head, head, self._etag)):
            raise Unavailable(f"cannot write to {self._bucket.shown}: another process has changed the position")
        for name, final in self._staged.items():
            self._bucket.move(name, final)
        # After a failed move the ETag stays stale, so nothing can be committed until `open` has finished the moves.
        self._etag, self._staged, self._stored = etag, {}, dict(self._positions)
        self._dates, self._new_dates = Counter(dates), Counter[str]()


def create_target(route: Route) -> S3Target:
    """The constructor of S3 targets."""
    arrow_calls.keep_arrow()  # each attempt to open the bucket writes its head
    by_date = "partition" in route.target.options
    name, every_s = file_settings(route)
    target = S3Target(Bucket(route.target), name, every_s, route.stopping, by_date=by_date)
    target.maintenance = Maintenance(route, BucketStorage(Bucket(route.target), TAG.sub("", name)), every_s)
    target.source_client = partial(route.client, route.source)
    target.origin = stage_origin(route.spec)
    return target


def open_archive(target: Address, directory: str, prefix: str) -> tuple[BucketStorage, Callable[[str], Head]]:
    """See `Connector.archive`. `directory` is the working directory of the stage."""
    if "ca" in target.options:
        target = target._replace(options=target.options | {"ca": str(Path(directory, target.options["ca"]))})
    bucket = Bucket(target)
    return BucketStorage(bucket, prefix), lambda writer: S3Target(bucket, prefix + writer).head()
