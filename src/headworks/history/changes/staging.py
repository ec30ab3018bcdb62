"""Prepares new and rewritten files of an archive, and commits them with their lineages."""

import os
from collections.abc import Iterable
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from headworks.errors import Refused
from headworks.foundation import files
from headworks.history.files.day_files import write_day
from headworks.history.files.encodings import write_merged
from headworks.history.files.expiry_mark import expired_before_ms
from headworks.history.files.file_names import DAY_MS, day_of, stage_names
from headworks.history.files.lineage import WRITTEN_ROWS, Lineage, lineage_path, read_lineage, written_rows
from headworks.history.files.recoverable_files import RecoverableFiles
from headworks.history.files.rewrite import Rewrite
from headworks.history.files.storage import DirectoryStorage, StoredFile
from headworks.native.permissions import copy_permissions


def ends_recovery(storage: DirectoryStorage, period: range) -> bool:
    """Whether recoverable files would lack a change of this period, or repeat its rows. Files hold whole days."""
    return RecoverableFiles(storage).exist and period.start // DAY_MS <= expired_before_ms(storage) // DAY_MS


class StagedChange:
    """Use it within `rewrite.exclusive()`. Nothing is visible before `commit`."""

    def __init__(self, storage: DirectoryStorage, rewrite: Rewrite) -> None:
        self._storage, self._rewrite = storage, rewrite
        self.directory = rewrite.staged
        self.directory.mkdir(0o700, exist_ok=True)
        self.listed = storage.list_files()
        self._lineages = dict[str, Lineage]()
        self._numbers = dict[tuple[str, str], int]()  # the highest that each writer has used for each day
        self._superseded = list[str]()

    def lineage(self, writer: str) -> Lineage:
        """The lineage that will be committed."""
        if writer not in self._lineages:
            lineage = read_lineage(lineage_path(self._storage.directory, self._storage.prefix + writer))
            present = {file.name.text for file in self.listed}
            lineage.note_missing(present)
            self._lineages[writer] = lineage
            for name in stage_names(self._storage.prefix, {*present, *lineage.missing}):
                if name.writer == writer:
                    self._numbers[writer, name.day] = name.number
        return self._lineages[writer]

    def rewrite_file(self, file: StoredFile, schema: pa.Schema, tables: Iterable[pa.Table]) -> int:
        """Replace a file's rows, and return their new number. It keeps its name and metadata.

        An original file stays even without rows, because its number and offsets show that the archive is complete.
        """
        if file.name.partition:
            raise Refused(f"cannot rewrite {file.name.text}: it was copied from a bucket", hint="move it away")
        metadata = pq.read_schema(file.location).metadata or {}
        if file.name.is_original:
            metadata[WRITTEN_ROWS] = str(written_rows(self._storage.footer(file)))
        path, schema = self.directory / file.name.text.removesuffix(".parquet"), schema.with_metadata(metadata)
        if file.name.day:
            write_merged(path, schema, tables, stores_decimals=self._storage.stores_decimals)
        else:
            with (
                files.creating(path, mode=0o666) as output,
                pq.ParquetWriter(output, schema, compression="zstd") as writer,
            ):
                for rows in filter(len, tables):
                    writer.write_table(rows)
        count = int(pq.read_metadata(path).num_rows)
        if not count and not file.name.is_original:
            path.unlink()
            self.delete(file)
        return count

    def delete(self, file: StoredFile) -> None:
        """Delete a merged or recomputed file."""
        self.lineage(file.name.writer).merged.pop(file.name.text, None)
        self._superseded.append(file.name.text)

    def add_day(self, writer: str, day: int, tables: Iterable[pa.Table], origin: str) -> list[Path]:
        """Add sorted rows as merged files. Call it at most once for each day."""
        lineage, date = self.lineage(writer), day_of(day * DAY_MS)
        stem = self.directory / f"{self._storage.prefix}{writer}+{date}"
        first = self._numbers.get((writer, date), 0) + 1
        paths = write_day(stem, first, tables, origin, stores_decimals=self._storage.stores_decimals)
        lineage.add_merged(paths, day)
        return paths

    def commit(self, period: range) -> None:
        """Wait for readers and backups, and publish all files at once. The change concerns only this period."""
        for writer, lineage in self._lineages.items():
            lineage.save(lineage_path(self.directory, self._storage.prefix + writer), expired_before_ms(self._storage))
        if ends_recovery(self._storage, period):
            RecoverableFiles(self._storage).discard()
        self._match_archive()
        self._rewrite.commit(self._superseded)

    def _match_archive(self) -> None:
        """Give the files the permissions of the stage's latest one, because a command has its own umask and user."""
        originals = [file for file in self.listed if file.name.is_original] or self.listed
        if originals:
            latest = max(originals, key=lambda file: file.modified_ns)
            copy_permissions(os.stat(latest.location), self.directory)
