"""A corrupt partition is detected, located and reported, and affects no other partition."""

import os
from pathlib import Path

import pytest

from headworks.errors import Corrupt
from headworks.streams.log.log import Log
from headworks.streams.log.log_cleaner import JobCancelled
from headworks.streams.log.reader import Reader
from headworks.streams.log.record_batch import Record, read_header, unpack
from headworks.streams.log.recovery.damage_search import check_topics, find_damage
from headworks.streams.log.recovery.inventory import POINT_NAME, STATE_NAME, Inventory
from headworks.streams.log.recovery.repair import REQUEST_NAME
from support.log_batches import NOW_MS, values

HOUR_MS = 3600 * 1000


def fill(log: Log, name: str, records: int = 40, **configs: str) -> Path:
    log.create(name, configs={key.replace("_", "."): value for key, value in configs.items()})
    for number in range(records):
        log.partition(name).write([Record(b"k", b"%d" % number * 30, (), NOW_MS + number)], now_ms=NOW_MS + number)
    return log.home / "data" / f"{name}-0"


def damage(segment: Path, at: int) -> None:
    """Corrupt a file silently, like a bad disk."""
    data, about = bytearray(segment.read_bytes()), segment.stat()
    data[at] ^= 1
    segment.write_bytes(data)
    os.utime(segment, ns=(about.st_atime_ns, about.st_mtime_ns))


def test_maintenance_continues_after_a_damaged_partition(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        folder = fill(log, "a")
        fill(log, "b", retention_ms="1000")
        fill(log, "c", cleanup_policy="compact", segment_bytes="1024")
    (segment,) = folder.glob("*.log")
    damage(segment, segment.stat().st_size - 5)
    with Log.open(tmp_path) as log:
        for _ in range(3):
            for name in ("b", "c"):
                log.partition(name).write(values("x", key=b"x"), now_ms=NOW_MS)
            log.flush()
            for job in log.maintain(NOW_MS + HOUR_MS):
                job.run()
                job.finish()
        assert log.partition("b").log_start >= 40 and log.partition("c").count() < 10
        assert list(log.problems) == [("a", 0)] and str(segment) in log.problems["a", 0]


def test_corruption_in_the_newest_batch_loses_only_that_batch(tmp_path: Path) -> None:
    """Whichever byte is corrupt, acknowledged records are never truncated and their offsets never reused."""
    with Log.open(tmp_path) as log:
        folder = fill(log, "a", 5)
        start = log.partition("a").size_bytes
        log.partition("a").write(values("last", "ones"), now_ms=NOW_MS)
    good = {path.name: path.read_bytes() for path in folder.iterdir()}
    (segment,) = folder.glob("*.log")
    for at in range(start, len(good[segment.name])):
        for path in folder.iterdir():
            path.unlink()
        for name, data in good.items():
            (folder / name).write_bytes(data)
        damage(segment, at)
        harmed = segment.read_bytes()
        with Log.open(tmp_path) as log:
            partition = log.partition("a")
            assert [record.offset for number in range(5) for record in partition.records(number, 1)[:1]] == [*range(5)]
            for lost in (5, 6):
                with pytest.raises(Corrupt):
                    partition.records(lost)
            assert partition.write(values("new"), now_ms=NOW_MS).base_offset == 7
            log.flush()
            assert [record.value for record in partition.records(7)] == [b"new"]
            log.maintain(NOW_MS)
            assert "offsets 5 to 6 cannot be read" in log.problems["a", 0]
        assert segment.read_bytes() == harmed


def careless(log: Log, bytes_max: int) -> list[bytes | None]:
    """The data that a client without checksum validation receives before a corruption error."""
    partition, at, seen = log.partition("a"), 0, list[bytes | None]()
    while at < partition.end:
        try:
            data = partition.read(at, bytes_max).records
        except Corrupt:
            return seen
        while header := read_header(data):
            seen += [record.value for record in unpack(data[: header.size]) if record.offset == len(seen)]
            data, at = data[header.size :], header.last_offset + 1
    return seen


def test_undetected_old_corruption_is_not_served_to_clients(tmp_path: Path) -> None:
    """Covers every byte, including those outside the checksum."""
    with Log.open(tmp_path) as log:
        folder = fill(log, "a", 12, segment_bytes="1024")
        log.flush()
        whole = careless(log, 1)
    segment = sorted(folder.glob("*.log"))[0]
    good = segment.read_bytes()
    size = 12 + int.from_bytes(good[8:12], "big")
    for at in range(size, 2 * size):
        damage(segment, at)
        with Log.open(tmp_path) as log:
            for bytes_max in (1, 1 << 20):
                seen = careless(log, bytes_max)
                assert seen == whole[: len(seen)] and len(seen) <= 1, (at, bytes_max)
        segment.write_bytes(good)
    with Log.open(tmp_path) as log:
        assert careless(log, 1 << 20) == whole and len(whole) == 12


def test_a_torn_write_after_acknowledged_data_is_truncated(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        folder = fill(log, "a", 5)
    (segment,) = folder.glob("*.log")
    whole = segment.read_bytes()
    segment.write_bytes(whole + whole[:50])
    with Log.open(tmp_path) as log:
        partition = log.partition("a")
        assert (partition.end, len(partition.records(0))) == (5, 5)
        log.maintain(NOW_MS)
        assert log.problems == {}
    assert segment.read_bytes() == whole


def test_abandoned_records_are_skipped_and_the_rest_are_kept(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        folder = fill(log, "a", 100, segment_bytes="1024")
    files = sorted(folder.glob("*.log"))
    for number, ats in {1: (30, 80), 5: (30,), -1: (30, 80)}.items():
        for at in ats:
            damage(files[number], at)
    gone = {int(files[number].stem) for number in (1, 5, -1)}
    for number in (0, 3):
        files[number].unlink()
        gone |= {*range(int(files[number].stem), int(files[number + 1].stem))}
    assert len(check_topics(tmp_path, lambda: False).damaged) == 5
    (folder / REQUEST_NAME).touch()
    with Log.open(tmp_path) as log:  # a broker that stops leaves the repair to the next one
        (work,) = log.maintain(NOW_MS)
        work.cancel()
        with pytest.raises(JobCancelled):
            work.run()
    with Log.open(tmp_path) as log:
        (work,) = log.maintain(NOW_MS)
        work.run()
        work.finish()
        assert not (folder / REQUEST_NAME).exists()
        assert log.maintain(NOW_MS) == [] and log.problems == {}
    for _ in range(2):
        with Log.open(tmp_path) as log:
            log.maintain(NOW_MS + HOUR_MS)
            partition = log.partition("a")
            seen, offset = set[int](), 0
            while records := partition.records(offset):
                seen |= {record.offset for record in records}
                offset = records[-1].offset + 1
            assert seen == set(range(100)) - gone and partition.count() == len(seen)
        assert check_topics(tmp_path, lambda: False).damaged == []


def test_corrupt_metadata_affects_only_its_topic(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        fill(log, "a")
        fill(log, "b")
        log.create("wide", partitions=6)
    file = tmp_path / "metadata" / "a.json"
    good = file.read_bytes()
    for at in range(0, len(good), 7):
        damaged = bytearray(good)
        damaged[at] ^= 0x80
        file.write_bytes(damaged)
        with Log.open(tmp_path) as log:
            assert list(log.topics) == ["b", "wide"] and log.partition("b").end == 40
            for use in (lambda log=log: log.partition("a"), lambda log=log: log.create("a")):
                with pytest.raises(Corrupt, match=str(file)):
                    use()
        assert [error.detail["file"] for error in check_topics(tmp_path, lambda: False).damaged] == [str(file)]
    for name in ("a", "wide"):
        (tmp_path / "metadata" / f"{name}.json").unlink()
    with Log.open(tmp_path) as log:
        log.maintain(NOW_MS + 1000 * 24 * HOUR_MS)
        assert log.partition("a").count() == 40, "it is unknown how long they were to be kept"


def test_a_compaction_that_hits_corruption_is_reported_and_not_retried(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        folder = fill(log, "a", 100, cleanup_policy="compact", segment_bytes="1024")
        log.flush()
        log.partition("a").sync()  # type: ignore[union-attr]
        first = min(folder.glob("*.log"))
        damage(first, 30)
        (job,) = log.maintain(NOW_MS)
        with pytest.raises(Corrupt):
            job.run()
        assert job.finish() == 0
        assert log.maintain(NOW_MS) == [] and str(first) in log.problems["a", 0]


def test_segments_are_scanned_newest_first_within_a_time_budget(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        folder = fill(log, "a", 400, segment_bytes="1024")
        fill(log, "b")
    first, *_, last = sorted(folder.glob("*.log"))
    damage(first, 30)
    whole = check_topics(tmp_path, lambda: False)
    assert [error.detail["file"] for error in whole.damaged] == [str(first)]
    assert whole.read_bytes >= whole.whole_bytes - first.stat().st_size > 10_000
    left = iter(range(20))
    some = check_topics(tmp_path, lambda: next(left, None) is None)
    assert (some.damaged, some.whole_bytes) == ([], whole.whole_bytes) and 0 < some.read_bytes < whole.read_bytes / 2
    damage(last, 30)
    corruption = find_damage(tmp_path, "a", 0)
    assert corruption is not None and (corruption.detail["file"], corruption.detail["position"]) == (str(last), 0)
    assert find_damage(tmp_path, "b", 0) is None is find_damage(tmp_path, "c", 0)


def test_compaction_gaps_are_not_corruption_under_any_later_policy(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        fill(log, "a", cleanup_policy="compact", segment_bytes="1024")
        log.flush()
        log.partition("a").sync()  # type: ignore[union-attr]
        (job,) = log.maintain(NOW_MS)
        job.run()
        assert job.finish() > 0
        log.configure("a", {"cleanup.policy": "delete"})
    assert check_topics(tmp_path, lambda: False).damaged == []


def test_a_truncated_segment_is_corrupt(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        folder = fill(log, "a")
    (segment,) = folder.glob("*.log")
    with Reader(folder) as reader:
        cut = reader.batches(20)[0].position  # at a batch boundary, which looks intact
    segment.write_bytes(segment.read_bytes()[:cut])
    (error,) = check_topics(tmp_path, lambda: False).damaged
    assert error.detail["position"] == cut


def test_synced_records_beyond_the_snapshot_are_intact_after_a_power_cut(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        folder = fill(log, "a", 5)
    snapshot = (folder / STATE_NAME).read_bytes()
    with Log.open(tmp_path) as log:
        log.partition("a").write(values("newer", "records"), now_ms=NOW_MS)
    (folder / STATE_NAME).write_bytes(snapshot)
    point = Inventory(folder).point
    (folder / POINT_NAME).write_bytes(point._replace(written=point.synced + 100, boot_id=bytes(16)).encode())
    assert Reader(folder).check_segment(0)[1] is None
    (segment,) = folder.glob("*.log")
    damage(segment, point.synced - 5)
    assert isinstance(Reader(folder).check_segment(0)[1], Corrupt)
