"""A replay gives a stage either all records of a window or none."""

import time
from collections import Counter

import pytest

from headworks.errors import Refused
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import StageSpec
from headworks.operations.topics.stage_replay import appending_targets
from headworks.stage.interface import Batch
from headworks.stage.kafka.fetch_buffer import read_until
from headworks.stage.kafka.topics import OffsetPositions
from headworks.stage.windowing.window_grid import WindowGrid
from headworks.stage.windowing.window_replay import WindowReplay, closed_until
from headworks.stage.windowing.windows import Windows, split_mark
from headworks.streams.client.interface import END
from headworks.streams.log.record_batch import Record
from support.inside import Inside

START_MS = 1_700_000_000_000
GRID = WindowGrid(10_000)


@pytest.fixture
def client(tmp_path):
    with Inside(tmp_path) as broker, broker.cluster() as client:
        client.create_topic("in", 2, {"retention.ms": "-1"})
        yield client


def produce(client, partition, *seconds):
    records = [Record(b"k", b"1", (), START_MS + second * 1000) for second in seconds]
    client.producer().append("in", records, partition)


def replayed(client, offsets, *, closed_s=40, late_s=0):
    """The number of records of each window, by its end."""
    replay = WindowReplay(client, "in", GRID, late_ms=late_s * 1000, closed_ms=closed_s and START_MS + closed_s * 1000)
    positions = replay.align(dict(enumerate(map(Position, offsets)))).positions
    counts = Counter()
    for number, stored in positions.items():
        position, mark = split_mark(stored)
        end = client.offsets([("in", number)], END)["in", number]
        records = list(read_until(client, "in", {number: position.offset}, {number: end}))
        batch = Batch(number, records, OffsetPositions(records, ""), Position(end))
        assignment = Windows(GRID, 0, {number: mark} if mark else {}).assign(batch, position, 2 * START_MS)
        assert not assignment.late
        counts.update({(end_ms - START_MS) // 1000: len(window) for end_ms, window in assignment.accepted.items()})
    return counts


def test_a_position_within_a_window_moves_to_its_start(client):
    produce(client, 0, 1, 11, 9, 15, 21)
    produce(client, 1, 12, 2, 25)
    assert replayed(client, [3, 2]) == {20: 3, 30: 2}


def test_a_whole_topic_is_replayed_even_if_its_first_record_is_not_the_oldest(client):
    produce(client, 0, 11, 1)
    assert replayed(client, [0, 0]) == {10: 1, 20: 1}


def test_windows_that_have_lost_records_are_skipped_if_they_have_a_result(client):
    produce(client, 0, 11)
    client.delete_records([("in", 0)])
    produce(client, 0, 18, 21, 31)
    produce(client, 1, 1, 12, 22)
    assert replayed(client, [1, 0]) == {30: 2, 40: 1}
    assert replayed(client, [1, 0], late_s=5) == {40: 1}
    assert replayed(client, [1, 0], closed_s=10) == {20: 2, 30: 2, 40: 1}
    assert replayed(client, [1, 0], closed_s=0) == {10: 1, 20: 2, 30: 2, 40: 1}


def test_an_emptied_partition_may_have_had_records_of_any_window(client):
    produce(client, 0, 31)
    client.delete_records([("in", 0)])
    produce(client, 1, 32, 41)
    assert replayed(client, [1, 0]) == {50: 1}


def test_closed_windows_stay_closed_at_the_end_of_the_topic(client):
    aligned = WindowReplay(client, "in", GRID, late_ms=0, closed_ms=START_MS).align({0: Position(0)})
    assert split_mark(aligned.positions[0]) == (Position(0), (START_MS, 0))


def test_targets_without_upsert_would_get_results_twice():
    targets = ("postgresql://u:${secret:p}@db/a?table=bill", "parquet:archive/", "sqlite:a.db?table=t&upsert=key")
    assert appending_targets(StageSpec("in", targets)) == ["postgresql://db/a?table=bill", "parquet:archive/"]


def test_a_compacted_topic_is_refused(client):
    produce(client, 0, 1)
    client.change_configs("in", {"cleanup.policy": "compact"})
    with pytest.raises(Refused, match="compacted"):
        replayed(client, [0, 0])


def test_an_expired_partition_does_not_hold_back_recent_windows(client):
    produce(client, 0, 1)
    client.delete_records([("in", 0)])
    client.change_configs("in", {"retention.ms": str(START_MS)})
    produce(client, 1, 32)
    assert replayed(client, [1, 0]) == {40: 1}


def test_a_record_from_the_future_does_not_close_the_current_window(client):
    produce(client, 0, 1, int(time.time() + 1800) - START_MS // 1000)
    positions = WindowReplay(client, "in", GRID, late_ms=0, closed_ms=0).align({0: Position(1, "id")}).positions
    assert split_mark(positions[0])[0] == Position(1, "id")
    assert START_MS < closed_until(positions) <= time.time() * 1000
    assert closed_until({0: Position(1, "id")}) == 0
