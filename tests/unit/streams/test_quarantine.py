"""Corruption in a journal loses only the affected records."""

import shutil
import sys
from pathlib import Path
from types import FrameType
from typing import Any

import pytest
from msgspec.structs import replace

from headworks.streams.log.journal import Journal, Keep
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.reader import Reader
from headworks.streams.log.record_batch import HEADER_SIZE, Record, read_header
from headworks.streams.log.recovery import quarantine
from headworks.streams.log.recovery.inventory import POINT_NAME
from headworks.streams.log.recovery.quarantine import REQUEST_NAME, quarantine_damage, quarantined_files
from headworks.streams.log.recovery.recovery_point import RecoveryPoint
from headworks.streams.log.segment import base_offsets, path_of

SMALL = Keep(segment_bytes_max=20_000)
BATCHES, EACH = 100, 10
# In a batch: offset (its highest and lowest byte), length, epoch, magic, CRC, counts, a record
PLACES = (0, 7, 8, 12, 16, 17, 23, 30, HEADER_SIZE + 3)


@pytest.fixture(scope="module")
def whole(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A journal of several segments, closed."""
    folder = tmp_path_factory.mktemp("whole") / "journal"
    with Journal.open(folder, SMALL) as journal:
        for first in range(0, BATCHES * EACH, EACH):
            numbers = range(first, first + EACH)
            journal.append([Record(b"%d" % n, b"v" * 50, (), 1000 + n) for n in numbers], durable=False)
    assert len(base_offsets(folder)) > 3
    return folder


@pytest.fixture
def folder(whole: Path, tmp_path: Path) -> Path:
    """A copy of the journal to corrupt."""
    return shutil.copytree(whole, tmp_path / "journal")


def flip(folder: Path, base: int, place: int, byte: int) -> range:
    """Corrupt a byte of the batch at this position in its segment, and return the batch's offsets."""
    path = path_of(folder, base)
    data, at = bytearray(path.read_bytes()), 0
    starts = []
    while header := read_header(data, at):
        starts.append((at, range(header.base_offset, header.last_offset + 1)))
        at += header.size
    at, offsets = starts[place]
    data[at + byte] ^= 0x41
    path.write_bytes(data)
    return offsets


def forward(reader: Reader | Journal, offset: int = 0) -> list[int]:
    out: list[int] = []
    while some := reader.read(offset, 4000):
        assert [record.key for record in some] == [b"%d" % record.offset for record in some]
        out += [record.offset for record in some]
        offset = some[-1].offset + 1
    return out


def backward(reader: Reader) -> list[int]:
    headers = [
        stored.header for block in reversed(list(reader.backward())) for stored in block if stored.header.records
    ]
    return [n for header in headers for n in range(header.base_offset, header.last_offset + 1)]


@pytest.mark.parametrize("byte", PLACES)
@pytest.mark.parametrize("place", [0, 7, -1])
@pytest.mark.parametrize("segment", [0, -1])
def test_a_corrupt_byte_loses_only_its_batch(folder: Path, segment: int, place: int, byte: int) -> None:
    lost = flip(folder, base_offsets(folder)[segment], place, byte)
    left = [n for n in range(BATCHES * EACH) if n not in lost]
    with JournalReader(folder) as reader:
        assert forward(reader) == backward(reader) == left
        assert reader.next_offset() == BATCHES * EACH
        assert reader.read(lost[0], 1)[:1] == reader.read(lost[-1] + 1, 1)[:1]
        last = reader.last_record()
        assert last is not None and last.offset == left[-1]
    (folder / REQUEST_NAME).touch()
    with Journal.open(folder, SMALL) as journal:
        assert journal.append([Record(b"%d" % (BATCHES * EACH), b"new")]) == BATCHES * EACH
        assert forward(journal) == [*left, BATCHES * EACH]
    assert [damaged.records for damaged in quarantined_files(folder)] == [EACH]
    assert Reader(folder).verify() == []


def test_corrupt_data_is_kept_for_inspection(folder: Path) -> None:
    lost = flip(folder, base_offsets(folder)[-1], 0, HEADER_SIZE + 3)
    Journal.open(folder, SMALL).close()
    (damaged,) = quarantined_files(folder)
    assert b"v" * 50 in damaged.file.read_bytes()
    assert damaged.file.name == f"{lost[0]:020d}+{EACH}.damaged"
    damaged.file.unlink()
    Journal.open(folder, SMALL).close()
    assert quarantined_files(folder) == []


def test_a_full_quarantine_keeps_at_least_the_file_names(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(quarantine, "KEPT_BYTES_MAX", 10)
    for position in (0, 3):
        flip(folder, base_offsets(folder)[-1], position, HEADER_SIZE + 3)
        (folder / REQUEST_NAME).touch()
        Journal.open(folder, SMALL).close()
    first, second = quarantined_files(folder)
    assert (first.records, second.records, second.file.stat().st_size) == (EACH, EACH, 0)
    assert first.file.stat().st_size > 0


def test_corrupt_bytes_are_synced_before_removal_from_the_journal(folder: Path) -> None:
    flip(folder, base_offsets(folder)[-1], 0, HEADER_SIZE + 3)
    calls: list[str] = []

    def hook(_frame: FrameType, event: str, function: Any) -> None:
        if event == "c_call" and function.__name__ in ("fdatasync", "replace") and function.__module__ == "posix":
            calls.append(function.__name__)

    sys.setprofile(hook)
    try:
        quarantine_damage(folder, BATCHES * EACH)
    finally:
        sys.setprofile(None)
    assert calls == ["fdatasync", "fdatasync", "replace"], "the damaged bytes, the new segment, and its new name"


def test_a_truncated_journal_continues_after_the_missing_offsets(folder: Path) -> None:
    path = path_of(folder, base_offsets(folder)[-1])
    path.write_bytes(path.read_bytes()[:-1])
    with Journal.open(folder, SMALL) as journal:
        assert journal.append([Record(b"1000", b"new")]) == 1000
        assert forward(journal) == [*range(990), 1000]
    assert [damaged.records for damaged in quarantined_files(folder)] == [EACH]


def test_several_corrupt_regions_are_quarantined_together(folder: Path) -> None:
    base = base_offsets(folder)[-1]
    lost = {*flip(folder, base, 0, 70), *flip(folder, base, 1, 70), *flip(folder, base, 4, 70), *flip(folder, 0, 2, 70)}
    left = [n for n in range(BATCHES * EACH) if n not in lost]
    with JournalReader(folder) as reader:
        assert forward(reader) == backward(reader) == left
        assert [reader.find(1000 + n) for n in (0, 555, 999)] == [0, 555, 999]
        ends = [n for n in left if n + 1 in lost]  # each the last one before damage
        assert ends and [reader.read(n, 1)[0].offset for n in ends] == ends
    (folder / REQUEST_NAME).touch()
    with Journal.open(folder, SMALL) as journal:
        assert forward(journal) == left
    assert [damaged.records for damaged in quarantined_files(folder)] == [EACH, 2 * EACH, EACH]


@pytest.mark.parametrize("cut", [False, True])
def test_corruption_loses_no_extra_records_after_a_reboot(folder: Path, cut: bool) -> None:
    """The newest segment was not synced, so its tail may be a torn write, unless other batches follow."""
    base = base_offsets(folder)[-1]
    lost = flip(folder, base, 2, HEADER_SIZE + 3)
    size = path_of(folder, base).stat().st_size
    (folder / POINT_NAME).write_bytes(RecoveryPoint(base, size, 0, bytes(16), BATCHES * EACH).encode())
    with Journal.open(folder, replace(SMALL, cut_at_gap=cut)) as journal:
        assert forward(journal) == [n for n in range(lost[0] if cut else BATCHES * EACH) if n not in lost]
