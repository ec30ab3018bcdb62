"""Each kind of stage and target after a rejected release, stepped by hand against a real broker."""

import itertools
import json
import sqlite3
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from headworks.connector_api.registry import shown_address
from headworks.errors import Conflict, Unavailable
from headworks.model.releases.record_spans import Rejection, ReleaseJournal, ReleaseSpan, Verdicts, parse_journal
from headworks.model.stage.home import StageHome
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import StageSpec
from headworks.operations.topics.record_releases import RecordReleases
from headworks.stage import incidents
from headworks.stage.delivery import Delivery
from headworks.stage.releases import resend, tracker
from headworks.stage.releases.journal_store import KAFKA_CHARS_MAX, trimmed
from headworks.streams.client import group_offsets
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.arrivals import everything, in_parquet
from support.broker_server import Running
from support.receivers import http_server
from support.redis import redis_server
from support.stages import catch_up, consume, stages_by_hand, values
from support.waiting import wait_for

GOOD, NOTHING = "select n from records", "select n from records where n < 0"
EVEN, NEGATED = "select n from records where n % 2 = 0", "select -n as n from records"
HOUR_AGO_MS = (int(time.time()) - 3600) // 60 * 60_000
_numbers = itertools.count()


class App:
    """A stage from a new topic with two partitions. Release 2 is rejected once release 1 runs again."""

    def __init__(self, address: str, process: Any, patch: pytest.MonkeyPatch) -> None:
        self.address, self._process, self._patch = address, process, patch
        self.source, self.target = (f"{word}{next(_numbers)}" for word in ("raw", "clean"))
        self.spec, self.count = StageSpec(self.source, (self.target,), GOOD), 0
        self.verdicts = Verdicts(1, "v1")
        self.incidents = dict[str, str]()
        patch.setattr(tracker, "fetch_verdicts", lambda: self.verdicts)
        patch.setattr(incidents, "report_durably", lambda text, key: self.incidents.update({key: text}))
        with connect(address) as client:
            client.create_topic(self.source, 2, {})

    def write(self) -> None:
        """Ten records, a second apart."""
        numbers, self.count = range(self.count, self.count + 10), self.count + 10
        records = [Record(b"%d" % n, b'{"n": %d}' % n, timestamp_ms=HOUR_AGO_MS + n * 1000) for n in numbers]
        with connect(self.address) as client:
            client.producer().append(self.source, records)

    def start(self, verdicts: Verdicts, number: int = 1, **changes: Any) -> Delivery:
        self.verdicts = verdicts
        self._patch.setenv("HEADWORKS_VERSION", verdicts.name)
        return self._process(replace(self.spec, **changes), number)

    def run(self, verdicts: Verdicts, **changes: Any) -> None:
        self.write()
        for number in range(1, changes.get("instances", self.spec.instances) + 1):
            catch_up(self.start(verdicts, number, **changes))._close()

    def fail(self, sql: str, **changes: Any) -> None:
        """Release 1, release 2 and release 1 again each find ten new records."""
        self.run(FIRST)
        self.run(SECOND, sql=sql, **changes)
        self.run(RESTORED)

    def repair(self, **options: Any) -> resend.Finding:
        targets = tuple(map(shown_address, self.spec.targets))
        request = resend.Repair(self.spec, StageHome(), 2, resend=targets, **{"is_dry_run": False, **options})
        outcome = resend.repair(request)
        assert outcome.error is None
        return outcome.findings[0]

    def numbers(self) -> list[int]:
        return sorted(value["n"] for value in values(self.address, self.target))

    @property
    def incident(self) -> str:
        (text,) = self.incidents.values()
        return text


FIRST, SECOND = Verdicts(1, "v1"), Verdicts(2, "v2", untested=frozenset({2}))
RESTORED = Verdicts(1, "v1", rejected={2: Rejection()})


@pytest.fixture
def app(broker: Running, monkeypatch: pytest.MonkeyPatch) -> Iterator[App]:
    with stages_by_hand(broker.address, monkeypatch) as process:
        yield App(broker.address, process, monkeypatch)


def rows(path: Path, table: str = "out") -> list[int]:
    with closing(sqlite3.connect(path)) as database:
        return [n for (n,) in database.execute(f"select n from {table} order by n")]


@pytest.mark.parametrize(("restored", "rejected"), [(1, 1), (2, 1), (1, 2)])
def test_dropped_records_are_processed_again_by_any_number_of_instances(app: App, restored: int, rejected: int) -> None:
    app.spec = replace(app.spec, instances=restored)
    app.fail(NOTHING, instances=rejected)
    app.run(RESTORED)
    assert app.numbers() == [*range(40)] and not app.incidents


@pytest.mark.parametrize("passes", [False, True])
def test_records_that_an_untested_release_has_dropped_are_processed_by_the_next(
    app: App, monkeypatch: pytest.MonkeyPatch, passes: bool
) -> None:
    app.run(FIRST)
    app.write()
    delivery = catch_up(app.start(replace(SECOND, awaits_test=True), sql=NOTHING))
    monkeypatch.setattr(tracker, "POLL_S", -1.0)
    app.verdicts = replace(SECOND, awaits_test=not passes)
    delivery._measure_backlog(at_once=True)
    delivery._close()
    app.run(Verdicts(3, "v3", untested=frozenset({2, 3})))
    assert app.numbers() == [n for n in range(30) if not (passes and 10 <= n < 20)] and not app.incidents


def test_a_release_that_was_replaced_after_failing_its_tests_is_an_incident(app: App) -> None:
    app.run(FIRST)
    app.run(replace(SECOND, awaits_test=True), sql=EVEN)
    app.run(Verdicts(3, "v3", rejected={2: Rejection()}))
    assert app.incident.startswith("release v2 never passed its smoke tests, and was replaced after processing")
    app.repair()
    assert app.numbers() == [*range(30)]


def test_a_span_lists_each_node_on_which_it_was_processed(app: App) -> None:
    for node in ("", "one", "two", "two", "one", "three"):
        app.run(replace(FIRST, node=node))
    delivery = app.start(replace(SECOND, node="one"))
    spans = catch_up(delivery)._releases._journal.spans
    delivery._close()
    assert {(span.release, span.earlier_nodes, span.node) for span in spans} == {
        (1, ("two", "one"), "three"),
        (2, (), "one"),
    }


def test_a_manual_rollback_reverts_no_data(app: App) -> None:
    app.run(FIRST)
    app.run(SECOND, sql=NOTHING)
    app.run(FIRST)
    app.run(RESTORED)  # a later attempt of the same release has failed
    assert app.numbers() == [*range(10), *range(20, 40)] and not app.incidents


def test_a_run_that_outlives_the_rollback_is_not_blamed(app: App) -> None:
    app.run(SECOND)
    app.run(Verdicts(3, "v3", rejected={2: Rejection(is_unchanged=True)}), sql=EVEN)
    assert not app.incidents


def test_records_that_are_much_newer_than_the_rollback_are_not_processed_again(app: App) -> None:
    """An older Headworks has run the restored release, without a journal."""
    app.run(FIRST)
    app.run(SECOND, sql=NOTHING)
    app.write()
    catch_up(app.start(Verdicts(0, "")))._close()
    app.run(Verdicts(1, "v1", rejected={2: Rejection(ended_at=HOUR_AGO_MS / 1000 - 3600)}))
    assert app.numbers() == [*range(10), *range(20, 40)]
    assert (app.repair().sent, app.numbers()) == (10, [*range(40)])


def test_a_fenced_release_cannot_write_after_the_position_has_moved_back(app: App) -> None:
    app.run(FIRST)
    app.write()
    suspended = catch_up(app.start(SECOND, sql="select n from records where n >= 20"))
    catch_up(app.start(RESTORED))
    app.write()
    with pytest.raises(Conflict, match="another release"):
        wait_for_step(suspended)
    app.run(RESTORED)
    assert app.numbers() == [*range(40)]


def wait_for_step(stage: Delivery) -> None:
    while not stage._step():
        pass


@pytest.mark.parametrize("early", [Verdicts(1, "v1", untested=frozenset({2})), Verdicts(1, "v1", is_partial=True)])
def test_a_verdict_that_arrives_later_raises_the_incident(
    app: App, early: Verdicts, monkeypatch: pytest.MonkeyPatch
) -> None:
    app.run(SECOND, sql=EVEN)
    moved = catch_up(app.start(early))
    assert not app.incidents
    app.verdicts = RESTORED
    monkeypatch.setattr(tracker, "POLL_S", 0.0)
    moved._measure_backlog(at_once=True)
    assert "--release 2 --yes" in app.incident


def test_only_a_stage_with_nothing_to_redo_runs_without_the_system_process(
    app: App, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unavailable() -> None:
        raise Unavailable("no system process")

    app.run(FIRST)
    app.run(SECOND, sql=NOTHING)
    monkeypatch.setattr(tracker, "fetch_verdicts", unavailable)
    app.run(SECOND, sql=NOTHING)
    with pytest.raises(Unavailable):
        app.run(RESTORED)


def test_a_repair_adds_only_the_missing_results_to_a_topic(app: App) -> None:
    app.fail(EVEN)
    assert f"{app.target} has its results" in app.incident
    preview = app.repair(is_dry_run=True)
    assert (preview.sent, preview.present, len(app.numbers())) == (5, 5, 25)
    app.repair()
    assert app.repair().is_repaired
    app.run(RESTORED)
    assert app.numbers() == [*range(40)]


def test_a_repair_ends_with_the_newest_records_if_they_overwrite_rows(app: App) -> None:
    app.fail(EVEN)
    assert app.repair(overwrites=True).sent == 20


def test_a_query_with_state_keeps_its_state_and_is_repaired(app: App) -> None:
    app.spec = replace(app.spec, sql="select n, previous.n as before from records")
    app.fail("select n, previous.n as before from records where n < 0")
    assert "has no results" in app.incident and len(app.numbers()) == 20
    app.repair()
    assert app.numbers() == [*range(30)]


@pytest.mark.parametrize("rejected", ["having count(*) < 0", "having min(n) % 10 = 0"])
def test_each_window_gets_one_result(app: App, rejected: str) -> None:
    query = "select min(n) as n, count(*) as records from records"
    app.spec = replace(app.spec, sql=query, window_s=5.0)
    for verdicts, sql in ((FIRST, query), (SECOND, f"{query} group by 1 = 1 {rejected}"), (RESTORED, query)):
        app.write()
        stage = catch_up(app.start(verdicts, sql=sql))
        wait_for(lambda stage=stage: stage._step() or stage._buffer.count <= 5, "the closed windows")
        stage._close()
    assert bool(app.incidents) == ("min" in rejected)
    if app.incidents:
        app.repair()
    results = sorted((value["n"], value["records"]) for value in values(app.address, app.target))
    assert results[:5] == [(n, 5) for n in range(0, 25, 5)]


def test_dead_letters_are_processed_again_with_a_warning(app: App) -> None:
    app.fail("select json('{' || n) as n from records")
    assert app.numbers() == [*range(30)]
    assert app.incident.endswith("these records were processed again; do not redrive its dead letters")


def test_an_archive_gets_the_dropped_records(app: App, tmp_path: Path) -> None:
    app.spec = replace(app.spec, targets=(f"parquet:{tmp_path}/",))
    app.fail(NOTHING)
    assert everything(in_parquet(tmp_path)).faults(range(30)).keys() <= {"out of order"} and not app.incidents
    with connect(app.address) as client:
        assert len({lag.group for lag in group_offsets.lags(client, group_offsets.readers(client), app.source)}) == 1


@pytest.mark.parametrize(("sql", "twice"), [(NOTHING, []), (EVEN, [*range(10, 20, 2)])])
def test_an_http_target_gets_every_record(app: App, sql: str, twice: list[int]) -> None:
    with http_server() as server:
        app.spec = replace(app.spec, targets=(server.url,))
        app.fail(sql)
        if twice:
            app.repair()
        assert sorted(post.body["n"] for post in server.posts) == sorted([*range(30), *twice])


@pytest.mark.parametrize("sql", [NOTHING, EVEN])
def test_a_table_source_is_read_again(app: App, tmp_path: Path, sql: str) -> None:
    def insert() -> None:
        with closing(sqlite3.connect(tmp_path / "in.db")) as database, database:
            database.execute("create table if not exists readings (n integer primary key)")
            database.executemany("insert into readings values (?)", [(app.count + n,) for n in range(10)])
        app.count += 10

    app.write = insert  # type: ignore[method-assign]
    app.spec = replace(app.spec, source=f"sqlite:{tmp_path}/in.db?table=readings&by=n")
    app.fail(sql)
    if sql == EVEN:
        app.repair()
    assert app.numbers() == [*range(30)]


@pytest.mark.parametrize("sql", [NOTHING, NEGATED])
def test_rows_from_a_redis_stream_are_added_or_replaced(app: App, tmp_path: Path, sql: str) -> None:
    with redis_server() as server:

        def add() -> None:  # four entries share each millisecond, also across the releases
            numbers, app.count = range(app.count, app.count + 10), app.count + 10
            server.run_all(f"xadd readings {HOUR_AGO_MS + n // 4}-{n} n {n}" for n in numbers)

        app.write = add  # type: ignore[method-assign]
        app.spec = StageSpec(f"{server.url}?stream=readings", (f"sqlite:{tmp_path}/out.db?table=out",), GOOD)
        app.fail(sql)
        if sql == NEGATED:
            assert app.repair(is_dry_run=True).replaced == app.repair().replaced == 12
        app.run(RESTORED)
        assert [int(n) for n in rows(tmp_path / "out.db")] == [*range(40)]


@pytest.mark.parametrize(("kept", "lost"), [(17, 4), (5, 10)])
def test_a_repair_of_a_trimmed_range_repairs_the_rest(app: App, tmp_path: Path, kept: int, lost: int) -> None:
    with redis_server() as server:

        def add() -> None:
            numbers, app.count = range(app.count, app.count + 10), app.count + 10
            server.run_all(f"xadd readings {HOUR_AGO_MS + n}-0 n {n}" for n in numbers)

        app.write = add  # type: ignore[method-assign]
        app.spec = StageSpec(f"{server.url}?stream=readings", (f"sqlite:{tmp_path}/out.db?table=out",), GOOD)
        app.fail(NEGATED)
        assert "unless a stream still has the records, it appends" in app.incident
        server.run("xtrim", "readings", "maxlen", str(kept))
        assert app.repair().lost == lost
        expected = [-n if 10 <= n < 10 + lost else n for n in range(30)]
        assert sorted(map(int, rows(tmp_path / "out.db"))) == sorted(expected)


def test_an_incident_warns_that_its_repair_appends(app: App) -> None:
    with redis_server() as server:
        app.spec = replace(app.spec, targets=(f"{server.url}?stream=readings",))
        app.fail(NEGATED)
        assert "to append the correct ones" in app.incident and "the wrong results stay" in app.incident


def test_trimmed_entries_give_one_incident_at_once(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    reported = list[str]()
    monkeypatch.setattr(incidents, "report", lambda text, key="": reported.append(text))
    with redis_server() as server:
        server.run("xadd", "readings", "*", "n", "0")
        stage = catch_up(app.start(FIRST, source=f"{server.url}?stream=readings"))
        server.run_all([*["xadd readings * n 1"] * 7, "xtrim readings maxlen 0"])
        stage._step()
        assert reported == [f"7 records were deleted before delivery to {app.target}"]


def test_each_record_of_a_topic_with_several_writers_has_its_release(app: App) -> None:
    app.run(FIRST)
    with connect(app.address) as client:
        client.producer().append(app.target, [Record(b"", b'{"n": 99}')])
        app.run(SECOND, sql=EVEN)
        app.run(RESTORED)
        releases = RecordReleases(client, app.target)
        writers = {json.loads(item[1].value)["n"]: releases.of(*item) for item in consume(app.address, app.target)}
    assert {n: writer and (writer.name, writer.rejected) for n, writer in writers.items()} == {
        **dict.fromkeys((*range(10), *range(20, 30)), ("v1", False)),
        **dict.fromkeys(range(10, 20, 2), ("v2", True)),
        99: None,
    }


def test_a_full_journal_keeps_the_rollback_point_and_the_reported_spans() -> None:
    spans = [
        ReleaseSpan(
            release, f"v{release}", "", "raw", number, Position(hash((release, number)) % 10**9), release, state=state
        )
        for release, state in enumerate(["reported", *["kept"] * 30, "trial"])
        for number in range(32)
    ]
    journal, evicted = trimmed(ReleaseJournal(spans=tuple(spans)), KAFKA_CHARS_MAX)
    assert len(journal.text) <= KAFKA_CHARS_MAX and parse_journal(journal.text) == journal
    assert {span.state for span in evicted} == {"kept"} and {0, 30, 31} <= {span.release for span in journal.spans}


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"releases": "!"}', '{"releases": "AAAA"}', '{"releases": "é"}'])
def test_a_corrupt_journal_is_empty(text: str) -> None:
    assert parse_journal(text) == ReleaseJournal()
