"""With `backfill`, each value that a server has kept is stored once and in order, and the rest stays an outage."""

import json
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from asyncua import ua

from headworks.connectors.lines.runtime.ledger import NOTE_ENTRIES_MAX
from headworks.connectors.opcua.runtime import progress as progress_module
from headworks.connectors.opcua.runtime.progress import Progress
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import StageSpec
from headworks.records.event_order import HISTORICAL, STILL_CURRENT, order_ms
from headworks.streams.log.record_batch import Record
from support.cli import Site, site
from support.node_topics import values
from support.opcua import NAMESPACE, add_variable, opcua_server, use_clock
from support.opcua_reader import RUNTIME, threaded_relay
from support.ports import free_port
from support.routes import source_at
from support.waiting import wait_for


class Plant:
    """A server whose variables `a` and `b` have a history, unlike `plain`."""

    def __init__(self, server: Any, port: int) -> None:
        self.server, self.port, self.ahead_s, self._last_s = server, port, 0.0, 0.0
        use_clock(server, self.now)
        self.storage = server.aio_obj.iserver.history_manager.storage
        self.storage.max_history_data_response_size = 7  # more need a continuation point
        self._nodes = {
            name: add_variable(server.nodes.objects, f"ns=2;s={name}", name, 0.0) for name in ("a", "b", "plain")
        }
        self.history: dict[str, list[Any]] = {"a": [], "b": []}
        for name, kept in self.history.items():
            self._nodes[name].write_attribute(ua.AttributeIds.Historizing, ua.DataValue(ua.Variant.from_python(True)))
            self.storage._datachanges[self._nodes[name].nodeid] = kept

    def now(self) -> float:
        return time.time() + self.ahead_s

    def set(self, name: str, *values: float, age_s: float = 0.0) -> None:
        for value in values:
            wait_for(lambda: time.time() > self._last_s + 0.003)
            self._last_s = time.time()
            at = datetime.fromtimestamp(self.now() - age_s, UTC)
            data = ua.DataValue(ua.Variant.from_python(float(value)), SourceTimestamp=at)
            self.history.get(name, []).append(data)
            self._nodes[name].write_data_value(data)

    def set_start(self, time_s: float) -> None:
        node = ua.NodeId(ua.ObjectIds.Server_ServerStatus_StartTime)
        data = ua.DataValue(ua.Variant.from_python(datetime.fromtimestamp(time_s, UTC)))
        self.server.aio_obj.set_attribute_value_callback(node, lambda *_: data)


class Stage:
    """Commits the records of a source together with its position."""

    def __init__(self, port: int, length: str = "1h") -> None:
        self.address = f"opc.tcp://127.0.0.1:{port}?namespace={NAMESPACE}&every=20ms&backfill={length}"
        self.records, self.positions = list[Record](), dict[int, Position]()
        self.source: Any = None

    def start(self) -> None:
        spec = StageSpec(self.address, ("out",), fields=tuple((name, f"s={name}") for name in ("a", "b", "plain")))
        self.source = source_at(self.address, spec=spec, stage_name="plc")
        self.source.interval_s = 0.0
        self.positions = self.source.resume(self.positions)

    def step(self, records_max: int | None = None) -> None:
        for batch in self.source.read(self.positions, 0.02):
            stored = list(batch.records)[:records_max]
            self.records += stored
            is_whole = len(stored) == len(batch.records)
            self.positions = {0: batch.following if is_whole else batch.positions[len(stored) - 1]}
            self.source.acknowledge(self.positions)

    def until(self, condition: Any) -> None:
        wait_for(lambda: self.step() or condition())

    def run(self) -> None:
        """Until the current values are stored."""
        self.until(lambda: self.source.connection.since_s and not self.source.status().outage)
        self.until(lambda: not self.source.is_holding)

    def restart(self) -> None:
        self.start()
        self.run()

    def close(self) -> None:
        self.source.close()

    def of(self, name: str) -> list[Record]:
        return [record for record in self.records if record.key == name.encode()]

    def values(self, name: str) -> list[Any]:
        """The status takes the place of a missing value."""
        readings = [json.loads(record.value or b"") for record in self.of(name)]
        return [item["status"] if item["value"] is None else item["value"] for item in readings]


@pytest.fixture
def plant(monkeypatch: pytest.MonkeyPatch) -> Iterator[Plant]:
    monkeypatch.setattr(f"{RUNTIME}.subscription.BACKOFF_S_MAX", 0.1)
    monkeypatch.setattr(f"{RUNTIME}.subscription.RESUME_S", 0.0)
    monkeypatch.setattr(f"{RUNTIME}.backfill.PAGE_SIZE_MAX", 10)
    with opcua_server(port := free_port(), lambda server: server.disable_clock()) as server:
        yield Plant(server, port)


def started(plant: Plant, cleanup: ExitStack, port: int = 0, length: str = "1h") -> Stage:
    for name in ("a", "b", "plain"):
        plant.set(name, 0)
    stage = cleanup.enter_context(closing(Stage(port or plant.port, length)))
    stage.restart()
    assert stage.source.connection.recovery == "none"
    return stage


def test_a_lost_connection_is_filled(plant: Plant) -> None:
    with threaded_relay(plant.port) as (relay, call), ExitStack() as cleanup:
        stage = started(plant, cleanup, relay.port)
        plant.set("a", 1)
        stage.until(lambda: stage.values("a") == [0, 1])
        call(relay.cut)
        stage.until(lambda: stage.source.status().outage)
        plant.set("a", *range(2, 40))
        plant.set("plain", 5, 6)
        call(relay.restore)
        stage.until(lambda: stage.source.connection.recovery == "history")
        plant.set("a", 40)
        stage.until(lambda: 40 in stage.values("a"))
    assert stage.values("a") == list(range(41))
    assert [record.headers[-1] for record in stage.of("a")[2:-1]] == [HISTORICAL] * 37 + [STILL_CURRENT]
    times_ms = [round(item.SourceTimestamp.timestamp() * 1000) for item in plant.history["a"]]
    assert [record.timestamp_ms for record in stage.of("a")[1:]] == times_ms[1:]
    assert stage.values("b") == [0]
    assert stage.values("plain") == [0, "BadHistoryOperationUnsupported", 6]
    assert times_ms[1] < stage.of("plain")[1].timestamp_ms <= times_ms[2]
    assert "does not cover the last outage of plain (BadHistoryOperationUnsupported)" in stage.source.advice
    assert "restart_gap" not in stage.source.missed.totals


def test_crashes_during_a_backfill_repeat_and_lose_nothing(plant: Plant) -> None:
    with ExitStack() as cleanup:
        stage = started(plant, cleanup)
        plant.set("a", 1)
        stage.until(lambda: stage.values("a") == [0, 1])
        stage.close()
        plant.set("b", 1, age_s=0.005)  # not after the last stored change
        for value in range(2, 26):
            plant.set("a", value)
            plant.set("b", value)
        for records_max in (1, 9, 20, 17):
            stage.start()
            count = len(stage.records)
            wait_for(lambda: stage.step(records_max) or len(stage.records) > count)  # noqa: B023
            assert stage.source.status().outage and not stage.source.connection.since_s
            stage.close()
        stage.restart()
    assert stage.values("a")[:26] == stage.values("b")[:26] == list(range(26))
    assert set(stage.values("a")[26:] + stage.values("b")[26:]) <= {25}  # the first value of a new run


def test_an_outage_is_filled_only_once_its_history_is_durable(plant: Plant) -> None:
    with ExitStack() as cleanup:
        stage = started(plant, cleanup)
        stage.close()
        plant.set("a", 1, 2)
        stage.start()
        wait_for(lambda: stage.source.read(stage.positions, 0.02))
        until = time.monotonic() + 0.3
        wait_for(lambda: time.monotonic() > until)
        assert stage.source.status().outage and not stage.source.connection.since_s
        stage.run()
        assert stage.source.connection.recovery == "history"
    assert stage.values("a") == [0, 1, 2]


def test_uncovered_parts_stay_outages(plant: Plant) -> None:
    with ExitStack() as cleanup:
        stage = started(plant, cleanup)
        stage.close()
        plant.set("a", 1, 2, 3, 4)
        del plant.history["a"][:3]
        plant.set("b", 1, 2)
        plant.history["b"].pop()
        stage.restart()
        assert stage.values("a") == [0, "BadDataLost", 3, 4]
        assert stage.values("b") == [0, 1, "BadNoData", 2]
        stage.close()
        stage.records.clear()
        plant.set("a", 5)
        plant.set_start(time.time() + 0.002)
        plant.history["b"].clear()  # it was kept in memory
        plant.set("b", 3)
        plant.set("a", 6)
        stage.restart()
    assert stage.values("a") == [5, "BadServerHalted", 6]
    assert stage.values("b") == ["BadServerHalted", 3]


def test_the_option_limits_the_age(plant: Plant) -> None:
    with ExitStack() as cleanup:
        stage = started(plant, cleanup, length="10ms")
        stage.close()
        plant.set("a", 1, 2)
        plant.set("b", *range(10))
        stage.restart()
    assert stage.values("a") == [0, "BadNotConnected", 2]


@pytest.mark.parametrize(
    ("ahead_s", "step_s", "expected"),
    [(-3600, 0, [0, 1, 2]), (120, 0, [0, 1, 2]), (3600, 0, [0, 1, 2]), (-3600, 3600, None), (0, -3600, None)],
)
def test_a_wrong_clock_fills_the_outage_or_keeps_it(plant: Plant, ahead_s: int, step_s: int, expected: Any) -> None:
    plant.ahead_s = ahead_s
    with ExitStack() as cleanup:
        stage = started(plant, cleanup)
        stage.close()
        plant.ahead_s += step_s
        plant.set("a", 1, 2)
        stage.restart()
    assert stage.values("a") == (expected or [0, "BadInvalidTimestamp", 2])
    if expected:
        times_ms = [record.timestamp_ms for record in stage.of("a")]
        assert all(abs(time_ms / 1000 - time.time()) < 100 for time_ms in times_ms), "the offset is corrected"
    orders_ms = list(map(order_ms, stage.of("a")))
    assert orders_ms == sorted(orders_ms) and orders_ms[-1] < time.time() * 1000 + 5000
    times_ms = [record.timestamp_ms for record in stage.of("plain")]
    assert len(times_ms) == 3 and times_ms == sorted(times_ms)


def test_an_idle_stage_notes_that_it_is_still_collecting(plant: Plant, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"{RUNTIME}.backfill_source.IDLE_NOTE_MS", 100)
    monkeypatch.setattr(f"{RUNTIME}.monitored_items.KEEP_ALIVE_S", 0.1)
    with ExitStack() as cleanup:
        stage = started(plant, cleanup)
        idle_until_ms = time.time() * 1000 + 200
        stage.until(lambda: Progress.of_note(stage.positions[0].note).collected_ms > idle_until_ms)
        stage.close()
        stage.restart()
    assert stage.of("plain")[1].timestamp_ms > idle_until_ms


def test_variables_beyond_the_note_repeat_at_most_their_last_value(
    plant: Plant, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(progress_module, "NOTED_MAX", 0)
    with ExitStack() as cleanup:
        stage = started(plant, cleanup)
        plant.set("a", 1, 2)
        stage.until(lambda: 2 in stage.values("a"))
        stage.close()
        stage.records.clear()
        plant.set("a", 3, 4)
        stage.restart()
    assert stage.values("a") == [2, 3, 4]


def test_a_note_fits_into_offset_metadata() -> None:
    progress = Progress(2 * 10**12, -(10**12), 10**12, 0, {key: 10**12 + key for key in range(20_000)})
    restored = Progress.of_note(progress.note)
    assert len(progress.note) < 3500 and not {" ", "/"} & set(progress.note)
    assert (len(restored.times_ms), restored.omitted_ms) == (300, 10**12 + 19_699)
    assert Progress.of_note("at=1") == Progress.of_note("history=1,2,3,4,abcde") == Progress()


@pytest.mark.slow
def test_a_restored_platform_resumes_its_server_and_files_where_the_backup_ends(plant: Plant, tmp_path: Path) -> None:
    """So many files need a checkpoint beside the position, which the backup must have too."""
    loggers = [tmp_path / f"logger{number}.log" for number in range(2 * NOTE_ENTRIES_MAX)]
    server = f"opc.tcp://127.0.0.1:{plant.port}?namespace={NAMESPACE}&every=20ms&backfill=1h"
    stages = f"""stages:
  plc: {{from: "{server}", fields: {{a: s=a}}, to: changes}}
  logs: {{from: "file:{tmp_path}/*.log", to: rows}}
"""

    def write(number: int) -> None:
        plant.set("a", number)
        for path in loggers:
            with path.open("a") as file:
                print(path.stem, number, sep=":", file=file)

    def await_each_once(machine: Site, count: int) -> None:
        def stored() -> tuple[list[Any], list[str]]:
            lines = machine.hw("topic", "tail", "changes", "--from", "earliest", "--raw").good().out.splitlines()
            return [json.loads(line)["value"] for line in lines], sorted(values(machine, "rows"))

        rows = sorted(f"{path.stem}:{number}" for path in loggers for number in range(count))
        wait_for(lambda: count - 1 in (found := stored())[0] and set(found[1]) >= set(rows), "the last readings")
        assert stored() == (list(range(count)), rows)

    with site() as lost, site() as restored:
        write(0)
        lost.up(stages)
        await_each_once(lost, 1)
        write(1)
        await_each_once(lost, 2)
        lost.hw("backup", backup := str(tmp_path / "backup.tar")).good()
        write(2)
        await_each_once(lost, 3)
        lost.hw("down").good()
        write(3)
        restored.hw("restore", backup).good()
        restored.hw("up", "--wait").good()
        await_each_once(restored, 4)
        write(4)
        await_each_once(restored, 5)
        assert "rows may be" not in " ".join(restored.hw("status").out.split())
