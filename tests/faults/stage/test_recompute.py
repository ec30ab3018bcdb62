"""Recomputing beside live stages that the test steps by hand, with a real broker and real targets."""

import json
from pathlib import Path

import psycopg
import pytest

from headworks.errors import Conflict, Corrupt, Refused, Unavailable
from headworks.history.changes import recomputed
from headworks.operations.recompute.chain import Superseded
from headworks.stage.databases import table_retention
from headworks.stage.recompute import steps, table_range
from headworks.stage.recompute.messages import ColumnSum
from headworks.stage.recompute.ranges import TimeRange
from headworks.streams.client.connect import connect
from headworks.streams.client.dead_letters import redriven
from headworks.streams.log.record_batch import Record
from support.postgresql import postgresql
from support.recomputes import FILES, SAME, SUM, TABLE, TENFOLD, Pipeline, at, counts, execute, file_rows, rows
from support.stages import consume, stages_by_hand


@pytest.fixture(scope="module")
def server():
    with postgresql() as running:
        yield running


@pytest.fixture
def line(broker, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(steps, "SETTLE_S", -1.0)
    monkeypatch.setattr("headworks.connectors.parquet.runtime.range_target.FLUSH_S", 0)
    with connect(broker.address) as client, stages_by_hand(broker.address, monkeypatch) as process:
        yield Pipeline(client, process)


@pytest.fixture(params=["sqlite", "upsert", "postgresql", "parquet"])
def target(request):
    if request.param != "postgresql":
        return {"sqlite": TABLE, "upsert": f"{TABLE}&upsert=key,time", "parquet": FILES}[request.param]
    url = request.getfixturevalue("server").url("postgres")
    execute(url, "drop table if exists results, headworks_positions")
    return f"{url}?table=results"


def edited(line, target, sql=TENFOLD):
    line.send(1, 2, 3, 4)
    line.stage(target)
    line.stage(target, sql)


def test_only_the_range_is_replaced_and_the_live_stage_continues(line, target):
    edited(line, target)
    with line.chain(2, 4) as chain:
        preview = chain.preview()
    assert counts(preview) == [(2, 2)] and preview.replacements[0].sums == [ColumnSum("n", 5, 50)]
    assert rows(target) == [1, 2, 3, 4]
    for _ in range(2):
        assert counts(line.recompute(2, 4)) == [(2, 2)]
        assert rows(target) == [1, 20, 30, 4]
    line.send(5)
    line.live["first"]._step()
    line.live["first"]._target.flush()
    line.recompute(3)
    line.deliver(6)
    assert rows(target) == [1, 20, 30, 40, 50, 60]


def test_rows_without_a_replacement_are_deleted_only_with_force(line, target):
    edited(line, target, f"{TENFOLD} where n != 2")
    with pytest.raises(Refused, match="1 row without a new result"):
        line.recompute()
    assert rows(target) == [1, 2, 3, 4]
    assert counts(line.recompute(force=True)) == [(4, 3)]
    assert rows(target) == [10, 30, 40]


def test_rows_that_the_old_query_dropped_are_added(line, target):
    line.send(1, 2)
    line.stage(target, f"{SAME} where 0")
    line.stage(target)
    assert counts(line.recompute()) == [(0, 2)]
    assert rows(target) == [1, 2]


def test_a_record_that_arrives_in_the_range_meanwhile_is_kept(line, target):
    edited(line, target)
    late = [0]
    line.before["replace"] = lambda: late and line.deliver(late.pop())
    line.recompute(force=True)
    assert rows(target) == [0, 10, 20, 30, 40]


@pytest.mark.parametrize("is_chain", [False, True])
def test_a_record_that_arrives_before_the_comparison_needs_no_force(line, is_chain):
    edited(line, line.middle if is_chain else TABLE)
    if is_chain:
        line.stage(TABLE, SAME, "store", line.middle)
    late = [5]
    line.before["compare"] = lambda: late and line.deliver(late.pop())
    assert not line.recompute().warnings
    assert rows(TABLE) == [10, 20, 30, 40, 50]


def test_continuous_arrivals_end_the_attempts_unless_they_are_outside_the_range(line):
    edited(line, TABLE)
    line.before["replace"] = lambda: line.deliver(5)
    with pytest.raises(Conflict, match="keep arriving"):
        line.recompute(1, 6)
    assert rows(TABLE) == [1, 2, 3, 4, 50, 50, 50]
    line.recompute(1, 5)
    assert rows(TABLE) == [10, 20, 30, 40, 50, 50, 50, 50]


def test_undelivered_records_limit_the_range(line, target):
    edited(line, target)
    line.send(5)
    with pytest.raises(Refused, match="has not finished this range"):
        line.recompute(1, 6, force=True)
    with pytest.raises(Refused, match="the range ends at"):
        line.recompute(5)
    assert line.recompute().range.end_ms == at(5)
    line.deliver(6)
    assert rows(target) == [10, 20, 30, 40, 50, 60]


def test_windows_are_rounded_state_is_warmed_and_late_records_are_included(line):
    line.send(1, 9, 12, 18, 25, 31)
    line.stage(line.middle, "select n - previous.n as n from records")
    line.stage(TABLE, SUM, "totals", line.middle, window_s=600)
    line.step_until(TABLE, [8, 9, 7])
    line.stage(line.middle, "select 10 * (n - previous.n) as n from records")
    assert line.recompute(15, 16).range == (at(10), at(20))
    assert rows(TABLE) == [8, 90, 7]
    with pytest.raises(Refused, match="totals has not finished"):
        line.recompute(15, 31)
    with pytest.raises(Refused, match="records can still arrive"):
        line.recompute(15, 9999)
    line.deliver(29)
    assert line.recompute().range == (0, at(30))
    assert rows(TABLE) == [80, 90, 70 + 40]


@pytest.mark.parametrize("is_relayed", [False, True])
def test_a_range_must_not_split_the_windows_of_an_earlier_length(line, is_relayed):
    output = line.middle if is_relayed else TABLE
    line.send(1, 6, 11, 16, 21)
    line.stage(output, SUM, window_s=600)
    if is_relayed:
        line.stage(TABLE, "", "store", line.middle)
    line.step_until(TABLE, [7, 27])
    line.stage(output, SUM, window_s=300)
    for period in ((5, 10), (0, 5), (10, 15), (15, None)):
        with pytest.raises(Refused, match="may split a window"):
            line.recompute(*period)
    line.recompute(10)
    assert rows(TABLE) == [7, 11, 16]


@pytest.mark.parametrize("window_s", [0, 600])
def test_a_misspelt_field_needs_force(line, window_s):
    line.send(1, 11)
    line.stage(TABLE, SUM, window_s=window_s)
    line.step_until(TABLE, [1] if window_s else [1, 11])
    line.stage(TABLE, "select sum(nn) as n from records", window_s=window_s)
    with pytest.raises(Refused, match="`nn`"):
        line.recompute()


def test_state_follows_a_key_into_an_added_partition(line):
    line.client.add_partitions(line.source, 2)
    line.send(1, 2, partition=1)
    line.send(4, 8, partition=0)
    line.stage(line.middle)
    line.stage(TABLE, "", "store", line.middle)
    line.stage(line.middle, "select n - previous.n as n from records")
    line.recompute()
    assert rows(TABLE) == [None, 1, 2, 4]


def test_a_window_whose_input_is_partly_deleted_is_kept(line):
    line.send(1, 11)
    line.stage(TABLE, SUM, window_s=600)
    line.step_until(TABLE, [1])
    line.expire()
    line.send(2, 12, 13, 21, 31)  # the first retained record is late
    line.step_until(TABLE, [1, 36, 21])
    line.stage(TABLE, "select -sum(n) as n from records", window_s=600)
    with pytest.raises(Refused, match="complete only from"):
        line.recompute(15, force=True)
    line.recompute()
    assert rows(TABLE) == [1, 36, -21]


def test_rows_from_before_a_recreated_topic_are_kept(line, target):
    edited(line, target)
    line.client.delete_topic(line.source)
    line.client.create_topic(line.source, 1, {})
    with pytest.raises(Refused, match="has no records"):
        line.recompute(force=True)
    line.send(5, 6)
    line.stage(target)
    line.stage(target, TENFOLD)
    line.recompute(force=True)
    assert rows(target) == [1, 2, 3, 4, 5, 60]


def test_an_emptied_partition_needs_force_and_a_compacted_topic_is_refused(line):
    line.client.add_partitions(line.source, 2)
    line.send(1, partition=1)
    line.send(2, partition=0)
    line.stage(TABLE)
    line.expire()
    with pytest.raises(Refused, match=r"a gap up to .* have expired"):
        line.recompute(0)
    line.client.change_configs(line.source, {"cleanup.policy": "compact"})
    with pytest.raises(Refused, match="compacted"):
        line.recompute(force=True)


def test_input_that_expires_during_the_run_deletes_nothing(line):
    edited(line, TABLE)
    line.before["compute"] = line.expire
    with pytest.raises(Refused, match="has no records"):
        line.recompute(force=True)
    assert rows(TABLE) == [1, 2, 3, 4]


@pytest.mark.parametrize(("table", "doubt"), [("previous", "state of 1 key"), ("last_output", "no longer retained")])
def test_state_that_cannot_be_warmed_needs_force(line, table, doubt):
    line.send(0)
    line.expire()
    line.send(1, 2, 3, 4)
    line.client.producer().append(line.source, [Record(b"other", b'{"n": 5}', (), at(5))])
    line.stage(line.middle, f"select n + coalesce({table}.n, 0) as n from records")
    line.stage(TABLE, "", "store", line.middle)
    with pytest.raises(Refused, match=doubt):
        line.recompute()


def test_a_table_with_another_writer_is_refused(line):
    edited(line, TABLE)
    line.stage(TABLE, name="other")
    with pytest.raises(Refused, match="another stage or node"):
        line.recompute(force=True)


def test_files_of_another_stage_are_kept(line):
    edited(line, FILES)
    line.stage(FILES, name="other")
    line.recompute()
    assert sorted(rows(FILES)) == [1, 2, 3, 4, 10, 20, 30, 40]
    Path(f"files/.first{line.id}.w0123456789ab-01234567.claim").write_text("{}")
    with pytest.raises(Refused, match="another node"):
        line.recompute(force=True)


def test_other_producers_of_an_intermediate_topic_are_refused(line):
    edited(line, line.middle)
    line.send(5, topic=line.middle)
    transaction = line.client.transactions(line.id)
    transaction.append(line.middle, [Record(b"k", b'{"n": 6}', (), at(6))])
    transaction.commit_moves([])
    line.stage(TABLE, "", "store", line.middle)
    with pytest.raises(Refused, match="another producer"):
        line.recompute(force=True)
    with pytest.raises(Refused, match="1 record without a new result"):
        line.recompute(6)
    line.recompute(1, 5)
    assert rows(TABLE) == [10, 20, 30, 40, 5, 6]


def test_records_of_a_stage_unknown_to_this_node_are_refused(line):
    edited(line, line.middle)
    line.stage(line.middle, f"{SAME} where n = 4", "remote")
    del line.specs["remote"]
    line.stage(TABLE, "", "store", line.middle)
    with pytest.raises(Refused, match="another stage has also written"):
        line.recompute(force=True)
    line.recompute(1, 4)
    assert rows(TABLE) == [10, 20, 30, 4, 4]


def test_outdated_results_of_an_upstream_stage_need_force(line):
    edited(line, TABLE)
    line.recompute(3, superseded=Superseded(TimeRange(at(1), at(3)), "meters"))
    with pytest.raises(Refused, match="start at meters instead"):
        line.recompute(2, superseded=Superseded(TimeRange(at(1), at(3)), "meters"))


def test_a_redriven_record_counts_once(line, broker):
    line.send(1, 2)
    line.stage(TABLE, "select iif(n = 2, json('{'), n) as n from records")
    assert "fails on 1 record" in line.recompute().warnings[0]
    ((_, letter),) = consume(broker.address, f"{line.source}.dlq")
    line.client.producer().append(line.source, [redriven(letter, line.source, line.live["first"]._source._group)])
    with pytest.raises(Refused, match="has not finished"):
        line.recompute(1, 3)
    line.stage(TABLE, TENFOLD)
    line.recompute()
    assert rows(TABLE) == [10, 20]


def test_the_range_applies_to_the_time_of_the_results(line):
    line.send(61, 62, 63)
    line.stage(TABLE, "select n, time - 3600 as time from records")
    line.stage(TABLE, "select -n as n, time - 3600 as time from records")
    line.send(64)
    with pytest.raises(Refused, match="has not finished"):
        line.recompute(2, 5)
    line.recompute(2, 3)
    assert rows(TABLE) == [61, -62, 63]


def test_any_upstream_backlog_may_affect_a_stage_that_changes_the_time(line):
    edited(line, line.middle)
    line.stage(TABLE, "select n, time - 3600 as time from records", "store", line.middle)
    line.send(5)
    with pytest.raises(Refused, match="first has not finished"):
        line.recompute(-60, -50)


@pytest.mark.parametrize(
    ("columns", "options", "reason"),
    [("n", "", "no column `time`"), ("n, time text", "", "no column `time`"), ("n unique, time", "&upsert=n", "key")],
)
def test_a_table_that_is_not_organized_by_time_is_left_alone(line, columns, options, reason):
    execute(TABLE, f"create table results ({columns})")
    edited(line, TABLE + options)
    with pytest.raises(Refused, match="no target can be corrected") as raised:
        line.recompute(force=True)
    assert reason in raised.value.hint


def test_a_column_time_that_is_filled_from_a_field_is_refused(line):
    execute(TABLE, "create table results (n, time real)")
    line.client.producer().append(line.source, [Record(b"k", b'{"n": 1, "time": %d}' % (at(9) // 1000), (), at(1))])
    line.stage(TABLE, "")
    with pytest.raises(Refused, match="does not receive the records' timestamps"):
        line.recompute(0, 5, force=True)
    assert rows(TABLE) == [1]


@pytest.mark.parametrize("target", ["sqlite", "postgresql"], indirect=True)
def test_rejected_results_roll_the_table_back_unless_forced(line, target, monkeypatch):
    execute(target, "create table results (n integer check (n != 30), time numeric)")
    edited(line, target)
    with pytest.raises(Refused, match=r"1 row would get no replacement; .* rejected the data"):
        line.recompute()
    assert rows(target) == [1, 2, 3, 4]
    assert line.recompute(force=True).replacements[0].rejected == 1
    assert rows(target) == [10, 20, 40]
    monkeypatch.setattr(table_range, "REJECTED_MAX", 0)
    with pytest.raises(Refused, match="rejects more than"):
        line.recompute(force=True)


def test_tombstones_are_not_applied_again(line):
    edited(line, f"{TABLE}&upsert=key,time")
    line.client.producer().append(line.source, [Record(b'["k", 0]', None, (), at(5))])
    line.deliver(6)
    with pytest.raises(Refused, match="tombstone"):
        line.recompute(force=True)


@pytest.mark.parametrize("moves", range(3))
def test_an_archive_recovers_from_an_interrupted_commit(line, monkeypatch, moves):
    monkeypatch.setattr(recomputed, "RECORDS_MAX", 4)
    edited(line, FILES)
    line.deliver(5)
    remaining, move = list(range(moves)), Path.replace

    def failing_move(path, target):
        if not remaining:
            raise OSError(5, "Input/output error")
        remaining.pop()
        move(path, target)

    with monkeypatch.context() as patch, pytest.raises(Unavailable):
        patch.setattr(Path, "replace", failing_move)
        line.recompute(2)
    assert len(rows(FILES)) >= 5
    assert counts(line.recompute(2)) == [(4, 4)]
    assert rows(FILES) == [1, 20, 30, 40, 50]
    suffixes = sorted(path.stem.partition(line.id)[2] for path in Path("files").glob("*.parquet"))
    assert suffixes == ["+recomputed-000000004", "-000000001", "-000000002"]


def test_the_archive_and_the_topic_supply_each_record_once(line):
    line.send(1, 2)
    line.stage("parquet:archive/", "", "archive")
    line.stage(TABLE)
    line.expire()
    line.deliver(3)
    line.send(4)
    line.stage(TABLE)
    line.stage(TABLE, TENFOLD)
    line.recompute(archive=True)
    assert rows(TABLE) == [10, 20, 30, 40]
    line.expire()
    with pytest.raises(Refused, match="that the archive had not stored"):
        line.recompute(0, archive=True)


def test_rows_up_to_a_missing_archive_file_are_kept(line):
    line.stage("parquet:archive/", "", "archive")
    line.stage(TABLE)
    for n in range(1, 6):
        line.deliver(n)
    paths = sorted(Path("archive").glob("*.parquet"))
    paths[1].unlink()
    line.expire()
    line.stage(TABLE, TENFOLD)
    line.recompute(archive=True, force=True)
    assert rows(TABLE) == [1, 2, 3, 40, 50]
    content = paths[3].read_bytes()
    for damaged in (b"", content[:-9], b"PAR1" + bytes(100) + content[104:]):
        paths[3].write_bytes(damaged)
        with pytest.raises((Corrupt, Unavailable), match=paths[3].name):
            line.recompute(archive=True, force=True)


def test_archived_records_keep_their_values_and_types(line):
    types = {"price": "decimal(9,2)", "born": "date", "seen": "timestamptz", "data": "bytes", "ids": "int32[]"}
    value = {"price": 1.25, "born": "2020-02-29", "seen": "2020-01-01T10:00:00Z", "data": {"base64": "AP8="}}
    value |= {"ids": [1, 2], "nested": {"a": [1]}, "text": "[ 1 ]", "key": "field", "ok": True, "big": 2**62}
    headers = (("site", b"north"), ("hw-types", json.dumps(types).encode()))
    line.client.producer().append(line.source, [Record(None, json.dumps(value).encode(), headers, at(1))])
    line.stage("parquet:archive/", "", "archive")
    line.stage(FILES, "select *, nested ->> '$.a[0]' as a from records")
    expected = file_rows()
    line.expire()
    assert counts(line.recompute(archive=True)) == [(1, 1)]
    assert file_rows() == expected


def test_a_range_of_a_merged_day_is_replaced(line):
    edited(line, FILES)
    line.deliver(5)
    line.maintain("first", "files")
    assert counts(line.recompute(2, 4)) == [(2, 2)] and rows(FILES) == [1, 20, 30, 4, 50]
    line.recompute()
    line.deliver(6)
    line.maintain("first", "files")  # the emptied file
    assert rows(FILES) == [10, 20, 30, 40, 50, 60] and len(list(Path("files").glob("*.parquet"))) == 2


def test_merged_days_are_read_in_time_order_until_they_expire(line):
    line.send(-9000, 1, 3)
    line.send(2, key=b"a")
    line.stage("parquet:archive/", "", "archive")
    line.stage(TABLE)
    line.deliver(4)
    line.expire()
    line.stage(TABLE, TENFOLD)
    line.maintain("archive", "archive")
    line.recompute(archive=True)
    assert execute(TABLE, "select n from results order by rowid") == [(-90_000,), (10,), (20,), (30,), (40,)]
    line.maintain("archive", "archive", "retention=5d")
    line.stage(TABLE)
    with pytest.raises(Refused):
        line.recompute(-9000, archive=True)
    line.recompute(archive=True)
    assert rows(TABLE) == [-90_000, 1, 2, 3, 4]


@pytest.mark.parametrize("target", ["postgresql"], indirect=True)
def test_a_table_is_indexed_and_recomputed_rows_expire_again(line, target, monkeypatch):
    monkeypatch.setattr(table_retention, "INTERVAL_S", 0)
    line.send(-9000, 1)
    line.stage(target)
    assert "brin" in execute(target, "select indexdef from pg_indexes where tablename = 'results'")[0][0]
    line.stage(f"{target}&retention=5d", TENFOLD)
    line.step_until(target, [1])
    line.recompute()
    line.step_until(target, [10])


@pytest.mark.parametrize("target", ["postgresql"], indirect=True)
def test_a_locked_row_delays_only_its_own_expiry(line, target, monkeypatch):
    monkeypatch.setattr(table_retention, "INTERVAL_S", 0)
    line.send(-9001, -9000, 1)
    line.stage(target)
    with psycopg.connect(target.partition("?")[0]) as other:
        other.execute("select from results where n = -9000 for update")
        line.stage(f"{target}&retention=5d")
        line.send(2)
        line.step_until(target, [-9000, 1, 2])
    line.step_until(target, [1, 2])
