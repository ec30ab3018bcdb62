"""When a topic's files are deleted, renamed or truncated, the loss is located and the rest stays usable."""

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from headworks.errors import Corrupt, NotFound
from headworks.streams.log.committed_reader import CommittedReader
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.record_batch import Record
from headworks.streams.log.recovery.damage_search import check_topics
from support.log_batches import NOW_MS, sent_by, values

RECORDS = 60


def fill(home: Path, **configs: str) -> list[Path]:
    """Write and close a topic with several segments, and return its files."""
    with Log.open(home) as log:
        log.create(
            "a", configs={"segment.bytes": "1024", **{key.replace("_", "."): value for key, value in configs.items()}}
        )
        for number in range(RECORDS):
            log.partition("a").write([Record(b"%d" % number, b"x" * 40, (), NOW_MS)], now_ms=NOW_MS)
            log.flush()
    return sorted((home / "data/a-0").glob("*.log"))


def read(partition: Partition) -> tuple[set[int], set[int]]:
    """The readable offsets, and those that give a corruption error."""
    good, bad, at = set[int](), set[int](), partition.log_start
    while at < partition.end:
        try:
            records = partition.records(at, 1)
        except Corrupt:
            bad.add(at)
            at += 1
            continue
        good |= {record.offset for record in records}
        at = records[-1].offset + 1
    return good, bad


def opened(log: Log) -> Partition:
    partition = log.partition("a")
    assert isinstance(partition, Partition)
    return partition


def delete(file: Path) -> None:
    file.unlink()


def rename_near(file: Path) -> None:
    file.rename(file.with_name(f"{int(file.stem) + 2:020d}.log"))


def rename_far(file: Path) -> None:
    file.rename(file.with_name(f"{int(file.stem) + 5000:020d}.log"))


def shorten(file: Path) -> None:
    """Truncate at a batch boundary, which looks intact."""
    data = file.read_bytes()
    file.write_bytes(data[: 12 + int.from_bytes(data[8:12], "big")])


@pytest.mark.parametrize("which", [0, 2, -1])
@pytest.mark.parametrize("harm", [delete, rename_near, rename_far, shorten])
@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_missing_files_are_detected(tmp_path: Path, which: int, harm: Callable[[Path], None], policy: str) -> None:
    files = fill(tmp_path, cleanup_policy=policy)
    assert len(files) > 4
    first = int(files[which].stem) + (harm is shorten)
    end = RECORDS if which == -1 else int(files[which + 1].stem)
    lost, whole = set(range(first, end)), set(range(RECORDS))
    harm(files[which])
    found = [
        error for error in check_topics(tmp_path, lambda: False).damaged if error.detail["file"] == str(files[which])
    ]
    assert [(error.detail["first"], error.detail["end"]) for error in found] == [(first, end)]
    for more in range(2):  # the second start finds it as well
        with Log.open(tmp_path) as log:
            partition = opened(log)
            assert read(partition) == (whole - lost, lost)
            assert partition.write(values("new"), now_ms=NOW_MS).base_offset == RECORDS + more, "none is given twice"
            log.flush()
            log.maintain(NOW_MS)
            assert str(files[which]) in log.problems["a", 0]
        whole.add(RECORDS + more)


def test_a_partition_without_its_directory_waits_for_an_operator(tmp_path: Path) -> None:
    """An empty replacement would reuse offsets, and its readers would skip the new records."""
    fill(tmp_path)
    with Log.open(tmp_path) as log:
        log.create("unused", partitions=3)
        log.create("__own", internal=True)
    for folder in (tmp_path / "data/a-0", tmp_path / "data/unused-1", tmp_path / "data/__own-0"):
        shutil.rmtree(folder)
        assert str(folder) in "".join(error.message for error in check_topics(tmp_path, lambda: False).damaged)
    with Log.open(tmp_path) as log:
        log.configure("a", {"retention.ms": "-1"})
        for _ in range(2):
            log.maintain(NOW_MS)
            assert sorted(log.problems) == [("__own", 0), ("a", 0), ("unused", 1)]
        with pytest.raises(Corrupt, match="which held all its records, is missing"):
            log.partition("a").write(values("new"), now_ms=NOW_MS)
        log.partition("__own").write(values("new"), now_ms=NOW_MS, coordinator=True)
        assert log.partition("unused", 2).end == 0
        (tmp_path / "data/a-0").mkdir()
        log.maintain(NOW_MS)
        log.partition("a").write(values("new"), now_ms=NOW_MS)


@pytest.mark.parametrize("harm", [delete, lambda file: file.write_bytes(b"\xff")])
def test_producer_ids_are_not_reused_when_their_list_is_lost(tmp_path: Path, harm: Callable[[Path], None]) -> None:
    """The new producer's first records would be acknowledged as duplicates without being written."""
    for offset in range(2):
        with Log.open(tmp_path) as log:
            if not offset:
                log.create("a")
            batch = sent_by((log.new_producer_id(), 0), 0, values("new"))
            assert log.partition("a").append(batch, now_ms=NOW_MS).base_offset == offset
        harm(tmp_path / "metadata/producer-ids")


def test_retention_does_not_hide_that_the_only_file_is_missing(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        log.create("a")
        log.partition("a").write(values("one"), now_ms=NOW_MS)
    (tmp_path / "data/a-0" / f"{0:020}.log").unlink()
    with Log.open(tmp_path) as log:
        for _ in range(2):
            log.maintain(NOW_MS)
            assert "offset 0 of a-0" in log.problems["a", 0]
        log.partition("a").write(values("two"), now_ms=NOW_MS)
        log.flush()
        for _ in range(2):
            log.maintain(NOW_MS * 2)
            opened(log).flush()
        assert log.problems == {}, "it would have gone by itself by now"


@pytest.mark.parametrize("which", [0, 2])
def test_a_direct_reader_does_not_skip_a_missing_segment(tmp_path: Path, which: int) -> None:
    """Otherwise data triggers would skip records."""
    files = fill(tmp_path)
    files[which].unlink()
    with CommittedReader(tmp_path / "data/a-0") as follower:
        offset = 0
        with pytest.raises(Corrupt, match="the file is missing"):
            while records := follower.read(offset, 1)[0]:
                offset = records[-1].offset + 1
        assert offset == int(files[which].stem)


def test_a_restored_segment_file_is_used_again(tmp_path: Path) -> None:
    files = fill(tmp_path)
    kept = files[2].read_bytes()
    files[2].unlink()
    with Log.open(tmp_path) as log:
        assert read(opened(log))[1]
    files[2].write_bytes(kept)
    with Log.open(tmp_path) as log:
        assert read(opened(log)) == (set(range(RECORDS)), set())
        log.maintain(NOW_MS)
        assert log.problems == {}
    assert check_topics(tmp_path, lambda: False).damaged == []


def test_deleted_open_segments_are_detected_and_the_newest_is_rewritten(tmp_path: Path) -> None:
    files = fill(tmp_path)
    with Log.open(tmp_path) as log:
        partition = opened(log)
        log.maintain(NOW_MS)
        for file in (files[1], files[-1]):
            file.unlink()
        partition.write(values("new"), now_ms=NOW_MS)
        log.flush()
        log.maintain(NOW_MS)
        assert str(files[1]) in log.problems["a", 0] and str(files[-1]) not in log.problems["a", 0]
        partition.write(values("newer"), now_ms=NOW_MS)
    with Log.open(tmp_path) as log:
        lost = set(range(int(files[1].stem), int(files[2].stem)))
        assert read(opened(log)) == (set(range(RECORDS + 2)) - lost, lost)


def test_deliberately_deleted_segments_are_not_reported_as_missing(tmp_path: Path) -> None:
    fill(tmp_path)
    with Log.open(tmp_path) as log:
        opened(log).delete_records(15)
        log.configure("a", {"retention.bytes": "2048"})
        log.maintain(NOW_MS)
        start = opened(log).log_start
        assert start > 15
    assert check_topics(tmp_path, lambda: False).damaged == []
    with Log.open(tmp_path) as log:
        log.maintain(NOW_MS)
        assert (log.problems, opened(log).log_start) == ({}, start)
        with pytest.raises(NotFound):
            opened(log).read(start - 1, 1)
