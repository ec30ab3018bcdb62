"""The journal: one writer, many readers, segment rotation and corruption detection."""

import threading
from pathlib import Path
from typing import Any

import pytest

from headworks.errors import Conflict, Corrupt, NotFound, Refused, Unavailable
from headworks.foundation.timeline import Moment, Sample, advance
from headworks.streams.log.journal import Journal, Keep
from headworks.streams.log.reader import Reader
from headworks.streams.log.record_batch import Record, pack, seal
from headworks.streams.log.recovery.recovery_point import decode_point
from headworks.streams.log.segment import base_offsets, path_of, size_of

SMALL = Keep(segment_bytes_max=20_000)


def numbered(first: int, count: int, size: int = 100) -> list[Record]:
    return [Record(b"%d" % n, b"v" * size, (), 1000 + n) for n in range(first, first + count)]


def keys(records: list[Record]) -> list[int]:
    return [int(record.key or b"-1") for record in records]


def read_all(reader: Reader | Journal, offset: int = 0) -> list[Record]:
    out: list[Record] = []
    while some := reader.read(offset, 4000):
        out += some
        offset = some[-1].offset + 1
    return out


def filled(folder: Path, count: int = 1000) -> None:
    with Journal.open(folder, SMALL) as journal:
        for first in range(0, count, 10):
            assert journal.append(numbered(first, 10), durable=False) == first


def test_appended_records_are_visible_to_other_readers(tmp_path: Path) -> None:
    with Journal.open(tmp_path / "j") as journal, Reader(tmp_path / "j") as reader:
        assert journal.read(0) == reader.read(0) == []
        assert journal.append(numbered(0, 3)) == 0
        assert reader.read(1) == journal.read(1) == [r._replace(offset=n) for n, r in enumerate(numbered(0, 3))][1:]
        assert journal.append(numbered(3, 1), durable=False) == 3
        assert keys(reader.read(3)) == [3]
        assert journal.synced_offset == 3
        journal.sync()
        assert journal.synced_offset == journal.next_offset == reader.next_offset() == 4


def test_segments_roll_and_everything_stays_readable(tmp_path: Path) -> None:
    filled(tmp_path)
    assert len(base_offsets(tmp_path)) > 5
    with Reader(tmp_path) as reader:
        assert keys(read_all(reader)) == list(range(1000))
        for offset in range(0, 1000, 37):
            assert reader.read(offset, 1)[0].offset == offset
        assert [stored.header.last_offset for block in reader.backward() for stored in reversed(block)] == list(
            range(999, 0, -10)
        )


def test_records_are_found_by_timestamp(tmp_path: Path) -> None:
    filled(tmp_path)
    reader = Reader(tmp_path)
    assert [reader.find(ms) for ms in (0, 1000, 1001, 1234, 1999, 2000, 9999)] == [0, 0, 1, 234, 999, 1000, 1000]


def test_a_reopened_journal_continues_at_its_end(tmp_path: Path) -> None:
    filled(tmp_path, 500)
    with Journal.open(tmp_path, SMALL) as journal:
        assert journal.truncation is None
        assert journal.append(numbered(500, 10)) == 500
        assert keys(read_all(journal)) == list(range(510))


def test_a_journal_has_one_writer(tmp_path: Path) -> None:
    with Journal.open(tmp_path), pytest.raises(Conflict):
        Journal.open(tmp_path)
    Journal.open(tmp_path).close()


def test_threads_share_their_syncs(tmp_path: Path) -> None:
    with Journal.open(tmp_path) as journal:
        offsets: list[int] = []
        work = [threading.Thread(target=lambda: offsets.append(journal.append(numbered(0, 2)))) for _ in range(20)]
        for thread in work:
            thread.start()
        for thread in work:
            thread.join()
        assert sorted(offsets) == list(range(0, 40, 2))
        assert journal.synced_offset == 40
        assert journal.statistics()["syncs"] <= 20


def test_retention_needs_no_time_index(tmp_path: Path) -> None:
    filled(tmp_path)
    with Journal.open(tmp_path, Keep(segment_bytes_max=20_000, bytes_max=50_000)) as journal:
        min(tmp_path.glob("*.timeindex")).unlink()
        assert journal.retain() > 0


def test_retention_by_size_removes_the_oldest_first(tmp_path: Path) -> None:
    filled(tmp_path)
    with Journal.open(tmp_path, Keep(segment_bytes_max=20_000, bytes_max=50_000)) as journal:
        assert journal.retain() > 0
        assert journal.statistics()["size_bytes"] <= 50_000
        assert keys(read_all(journal, journal.first_offset)) == list(range(journal.first_offset, 1000))
        with pytest.raises(NotFound) as gone:
            journal.read(0)
        assert gone.value.detail["first"] == journal.first_offset


def test_a_clock_step_expires_no_segment(tmp_path: Path) -> None:
    filled(tmp_path)
    stepped = advance(advance(None, Sample("boot", 0.0, 2.0)), Sample("boot", 0.0, 1e9))
    with Journal.open(tmp_path, Keep(segment_bytes_max=20_000, ms_max=60_000)) as journal:
        assert journal.retain(stepped) == 0
        assert journal.retain(advance(stepped, Sample("boot", 100.0, 1e9 + 100))) > 0


def test_retention_by_time_keeps_the_newest_segment(tmp_path: Path) -> None:
    filled(tmp_path)
    with Journal.open(tmp_path, Keep(segment_bytes_max=20_000, ms_max=100)) as journal:
        assert journal.retain(Moment.at(1.5)) > 0
        assert journal.find(1400) <= 400 < journal.next_offset
        journal.retain(Moment.at(1e9))
        assert len(base_offsets(tmp_path)) == 1
        assert journal.append(numbered(1000, 1)) == 1000


class Overtaken(Reader):
    """Retention removes the oldest segments just after this reader has listed them."""

    def _read_sidecar(self, base: int, suffix: str) -> bytes:
        self._retain()
        return super()._read_sidecar(base, suffix)

    def check_segment(self, base: int, **how: Any) -> tuple[int, Corrupt | None]:
        self._retain()
        return super().check_segment(base, **how)

    def _retain(self) -> None:
        for old in base_offsets(self.folder)[:-3]:
            path_of(self.folder, old).unlink()


def test_timestamp_lookup_works_during_retention(tmp_path: Path) -> None:
    filled(tmp_path)
    assert Overtaken(tmp_path).find(0) == base_offsets(tmp_path)[0] > 0


def test_segments_that_are_removed_while_others_are_read_are_not_damaged(tmp_path: Path) -> None:
    filled(tmp_path)
    assert Overtaken(tmp_path).verify() == []
    size = size_of(tmp_path)
    path_of(tmp_path, 0).symlink_to("gone")  # deleted after the listing
    assert size_of(tmp_path) == size > 0


def test_a_journal_is_not_closed_while_it_is_read(tmp_path: Path) -> None:
    """Its file descriptor could be reused immediately."""
    filled(tmp_path)
    journal = Journal.open(tmp_path, SMALL)
    closing = threading.Thread(target=journal.close)

    class Slow(Reader):
        def _file(self, base: int) -> int:
            segment_file = super()._file(base)
            if closing.ident is None:
                closing.start()
                closing.join(0.2)
            return segment_file

    journal._reader = Slow(tmp_path)
    assert keys(journal.read(0, 1)) == list(range(10))
    closing.join()


def test_segments_also_roll_by_time(tmp_path: Path) -> None:
    with Journal.open(tmp_path, Keep(segment_ms_max=1000)) as journal:
        for at_ms in (1, 500, 1002, 1003):
            journal.append([Record(timestamp_ms=at_ms)])
    assert base_offsets(tmp_path) == [0, 2]


def test_lost_indexes_are_rebuilt_byte_by_byte(tmp_path: Path) -> None:
    filled(tmp_path)
    sides = [path for path in sorted(tmp_path.iterdir()) if path.suffix in (".index", ".timeindex")]
    before = {path: path.read_bytes() for path in sides}
    for path in sides:
        path.unlink()
    Journal.open(tmp_path, SMALL).close()
    assert {path: path.read_bytes() for path in sides} == before


@pytest.mark.parametrize("segment", [0, -1])
def test_a_byte_edited_by_hand_is_located(tmp_path: Path, segment: int) -> None:
    filled(tmp_path)
    path = path_of(tmp_path, base_offsets(tmp_path)[segment])
    data = bytearray(path.read_bytes())
    size = int.from_bytes(data[8:12], "big") + 12
    data[size + 100] ^= 1
    path.write_bytes(data)
    (error,) = Reader(tmp_path).verify()
    assert (error.detail["file"], error.detail["position"]) == (str(path), size)
    with pytest.raises(Corrupt, match=rf"byte {size}\b"):
        read_all(Reader(tmp_path))


@pytest.mark.parametrize("way", ["forward", "backward"])
def test_a_batch_that_is_finished_while_it_is_read_is_not_damaged(tmp_path: Path, way: str) -> None:
    with Journal.open(tmp_path) as journal:
        first = journal.append(numbered(0, 10))
        second = journal.append(numbered(10, 10))
    file = path_of(tmp_path, 0)
    whole = file.read_bytes()

    class Slow(Reader):
        """The writer is halfway through the last batch, and finishes before the reader checks its position."""

        def _promised(self, base: int) -> int:
            file.write_bytes(whole)
            return super()._promised(base)

    file.write_bytes(whole[:-100])
    with Slow(tmp_path) as reader:
        if way == "forward":
            assert keys(reader.read(second)) == list(range(10, 20))
        else:
            assert [batch.header.base_offset for block in reader.backward() for batch in block] == [first]
            assert reader.next_offset() == 20


def test_a_torn_tail_is_truncated_at_any_position(tmp_path: Path) -> None:
    filled(tmp_path, 20)
    path = path_of(tmp_path, 0)
    whole, extra = path.read_bytes(), seal(pack(numbered(20, 2, 10)), 20)
    for torn in range(1, len(extra)):
        path.write_bytes(whole + extra[:torn])
        assert keys(read_all(Reader(tmp_path))) == list(range(20))
        with Journal.open(tmp_path) as journal:
            assert journal.truncation is not None and (journal.truncation.position, journal.truncation.size_bytes) == (
                len(whole),
                torn,
            )
            assert journal.next_offset == 20
    path.write_bytes(whole + extra)
    with Journal.open(tmp_path) as journal:
        assert journal.truncation is None and journal.next_offset == 22


def test_after_a_restart_of_the_machine_only_synced_bytes_are_trusted(tmp_path: Path) -> None:
    journal = Journal.open(tmp_path)
    journal.append(numbered(0, 1))
    synced = journal.statistics()["size_bytes"]
    journal.append(numbered(1, 1), durable=False)
    point = (tmp_path / "recovery-point").read_bytes()
    journal.close()
    decoded = decode_point(point)
    assert decoded is not None and decoded.written > decoded.synced == synced
    assert decoded.trusted(0, decoded.boot_id) == decoded.written
    assert decoded.trusted(0, b"\0" * 16) == synced
    assert decoded.trusted(5, decoded.boot_id) == 0


def test_an_oversized_append_is_refused(tmp_path: Path) -> None:
    with Journal.open(tmp_path, SMALL) as journal:
        with pytest.raises(Refused):
            journal.append(numbered(0, 1, 30_000))
        assert journal.append(numbered(0, 1)) == 0


def test_a_closed_journal_raises_an_error(tmp_path: Path) -> None:
    journal = Journal.open(tmp_path)
    journal.close()
    with pytest.raises(Unavailable, match="closed"):
        journal.append(numbered(0, 1))
