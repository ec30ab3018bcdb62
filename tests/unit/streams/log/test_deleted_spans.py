"""A partition remembers the time ranges of its deleted records."""

import time

import pytest

from headworks.streams.log import deleted_spans
from headworks.streams.log.deleted_spans import SPANS_MAX, SPANS_NAME, Span, StagePositions
from headworks.streams.log.log import Log
from headworks.streams.log.record_batch import Record
from support.volatile_disk import volatile_disk

NOW_MS = round(time.time() * 1000)
OLD_MS = NOW_MS - 10**9


@pytest.fixture
def log(tmp_path):
    with Log.open(tmp_path) as opened:
        opened.create("t")
        yield opened


def write(log, *batches):
    partition = log.partition("t")
    for batch in batches:
        partition.write([Record(None, b"x", (), OLD_MS + ms) for ms in batch], now_ms=NOW_MS)
    log.flush()
    return partition


def span(first, end, oldest_ms, newest_ms, *, is_exact=True):
    return Span(first, end, OLD_MS + oldest_ms, OLD_MS + newest_ms, end - first, is_exact)


def spans(partition):
    return partition.deleted.before(partition.log_start)


@pytest.mark.parametrize("configs", [{"retention.ms": "1000"}, {"retention.ms": "-1", "retention.bytes": "1"}])
def test_the_deletions_of_retention_survive_a_restart(tmp_path, configs):
    with Log.open(tmp_path) as log:
        log.create("t", configs=configs)
        write(log, [5], [9], [2]).roll()
        write(log, [3])
        log.maintain(NOW_MS + 10**8)
    with Log.open(tmp_path) as log:
        assert spans(log.partition("t"))[0] == span(0, 3, 2, 9)


def test_only_records_that_a_stage_has_missed_are_decoded(log):
    partition = write(log, [2, 1], [3, 7], [6, 4, 8], [5, 99])
    partition.stage_positions = lambda: StagePositions({3})
    partition.delete_records(8)
    assert spans(partition) == [span(0, 3, 2, 3, is_exact=False), span(3, 8, 4, 8)]
    assert partition.deleted.before(3) == spans(partition)[:1]
    assert partition.deleted.before(5)[1] == span(3, 8, 4, 8, is_exact=False)._replace(end=5)


@pytest.mark.parametrize("is_archive", [False, True])
def test_the_newest_time_is_right_beyond_the_limit(log, monkeypatch, is_archive):
    monkeypatch.setattr(deleted_spans, "READS_MAX", 2)
    partition = write(log, [4], [5], [1], [9], [6])
    if is_archive:
        partition.stage_positions = lambda: StagePositions((), 0)
    partition.delete_records(-1)
    assert spans(partition) == [span(0, 5, 1 if is_archive else 4, 9, is_exact=is_archive)]


def test_spans_are_joined_except_at_the_position_of_a_stage(log):
    log.partition("t").stage_positions = lambda: StagePositions({1})
    for number in range(SPANS_MAX + 2):
        write(log, [number]).delete_records(-1)
    recorded = spans(log.partition("t"))
    assert len(recorded) == SPANS_MAX and recorded[:2] == [span(0, 1, 0, 0), span(1, 4, 1, 3)]


def test_wrong_clocks_do_not_stretch_a_span(log):
    partition = write(log, [1000 - OLD_MS], [4], [10**11])
    partition.delete_records(-1)
    (recorded,) = spans(partition)
    assert recorded.oldest_ms == OLD_MS + 4 and recorded.newest_ms <= time.time() * 1000


@pytest.mark.parametrize("content", [b"", b"[[1]]", b"\xff"])
def test_a_damaged_file_counts_as_empty(tmp_path, content):
    (tmp_path / SPANS_NAME).write_bytes(content)
    assert deleted_spans.DeletedSpans(tmp_path, 5).before(5) == []


def test_a_retained_segment_does_not_count_beyond_the_limit(log, monkeypatch):
    monkeypatch.setattr(deleted_spans, "READS_MAX", 2)
    write(log, [1, 2], [3, 4], [5]).roll()
    partition = write(log, [99])
    partition.delete_records(5)
    assert spans(partition) == [span(0, 5, 1, 5, is_exact=False)]


@pytest.mark.parametrize("suffix", ["log", "timeindex"])
def test_damage_does_not_prevent_a_deletion_or_pass_for_exact(log, monkeypatch, suffix):
    monkeypatch.setattr(deleted_spans, "READS_MAX", 1)
    write(log, [1], [2]).roll()
    partition = write(log, [3])
    path = min(partition.folder.glob(f"*.{suffix}"))
    path.write_bytes(bytes(path.stat().st_size))
    assert partition.delete_records(2) == 2
    assert [recorded.is_exact for recorded in spans(partition)] == [False]


def test_spans_are_synced(log):
    partition = write(log, [1], [2])
    path = partition.folder / SPANS_NAME
    with volatile_disk() as disk:
        partition.delete_records(1)
        assert disk.synced_content(path) == path.read_bytes()
