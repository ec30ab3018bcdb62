"""Instruments on a real socket and a pseudo-terminal, and files with a real broker."""

import os
import socket
import time
import tty
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from headworks.connector_api.discovery import DiscoveryRequest
from headworks.connector_api.registry import parse_address
from headworks.connectors.lines.runtime import instrument
from headworks.connectors.lines.runtime.samples import discover
from headworks.errors import NotFound, Unavailable
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import StageSpec
from headworks.records.event_order import queued_ms
from headworks.stage import live_source
from headworks.stage.assemble import transform_of
from headworks.stage.transforms.field_proposal import proposed_fields
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.broker_server import Running
from support.ports import free_port
from support.routes import source_at
from support.stages import catch_up, stages_by_hand, values
from support.waiting import TIMEOUT_S, wait_for

PATTERN = r"pattern=(?P<kg>[0-9.]+) kg"


@pytest.fixture(autouse=True)
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(instrument, "BACKOFF_S_MAX", 0.05)
    monkeypatch.setattr(instrument, "QUIET_S", TIMEOUT_S)


def next_values(source: Any) -> list[bytes]:
    return [record.value for record in wait_for(lambda: source.receive(0.1))]


def outage(source: Any) -> str:
    source.receive(0.01)
    return str(source.status().outage)


def test_a_tcp_instrument_is_reconnected_without_joining_two_lines() -> None:
    with closing(source_at(f"tcp://127.0.0.1:{(port := free_port())}?{PATTERN}")) as source:
        wait_for(lambda: "refused" in outage(source))
        with socket.create_server(("127.0.0.1", port)) as server:
            server.settimeout(TIMEOUT_S)
            for weight in (b"12.5", b"13.5"):
                with server.accept()[0] as connection:
                    connection.sendall(b"5 kg\r\nREADY\r\n%b kg\r\n99." % weight)
                    assert next_values(source) == [b'{"kg":%b}' % weight]
                    assert not source.status().outage


def test_lines_that_wait_in_a_socket_are_a_backlog(monkeypatch: pytest.MonkeyPatch) -> None:
    port, frozen_s, places = free_port(), 0, {0: Position(0)}
    clock = SimpleNamespace(monotonic=lambda: time.monotonic() + frozen_s, time=time.time, time_ns=time.time_ns)
    for module in (instrument, live_source):
        monkeypatch.setattr(module, "time", clock)
    source = source_at(f"tcp://127.0.0.1:{port}?columns=n&first_line=keep")
    with socket.create_server(("127.0.0.1", port)) as server, closing(source.listen(lambda: True)) as reads:
        server.settimeout(TIMEOUT_S)
        with ThreadPoolExecutor() as pool:
            first = pool.submit(next, reads)
            connection = server.accept()[0]
            connection.sendall(b"1000\n")
        with connection:
            assert list(map(queued_ms, first.result())) == [0]
            connection.sendall(b"1000\n" * 3000)
            frozen_s = 3600
            late = list(next(reads))
            assert source.delayed_keys() == {live_source.ANY_DEVICE} and source.backlog(places).is_input_delayed
            assert source.backlog(places).records == pytest.approx(3000 - len(late), rel=0.01)
            while len(late) < 3000:
                late += next(reads)
            assert min(map(queued_ms, late)) >= 3_600_000 and "distorts windows" in source.time_warning
            assert not source.backlog(places).records
            connection.sendall(b"1000\n")
            assert list(map(queued_ms, next(reads))) == [0]


def test_lines_that_wait_for_a_slow_stage_are_a_backlog(monkeypatch: pytest.MonkeyPatch) -> None:
    source = source_at(f"tcp://127.0.0.1:{free_port()}?columns=n")
    source.emit([Record(b"scale", b"1")] * 5)
    monkeypatch.setattr(live_source, "time", SimpleNamespace(monotonic=lambda: time.monotonic() + 60, time=time.time))
    backlog = source.backlog({0: Position(0)})
    assert backlog.records == 5 and backlog.is_input_delayed and source.delayed_keys()


def test_the_gap_of_a_restart_is_reported() -> None:
    port = free_port()
    with socket.create_server(("127.0.0.1", port)), closing(source_at(f"tcp://127.0.0.1:{port}?{PATTERN}")) as source:
        source.resume({0: Position(0, f"at={int(time.time() - 60) * 1000}")})
        wait_for(lambda: not outage(source) and "before a restart" in source.missed.warning)
        assert source.missed.totals["unheard_seconds"] >= 60


def test_discovery_proposes_a_dotted_date_and_warns_until_it_is_declared(tmp_path: Path) -> None:
    (tmp_path / "de.csv").write_text("Date;Time;Temp\n05.01.2021;17:00:00;21,5\n")
    discovery = discover(DiscoveryRequest(parse_address(address := f"file:{tmp_path}/de.csv")))
    assert "uncomment `time`" in discovery.warnings[-1]
    records = discovery.devices[0].messages
    fields = (("time", proposed_fields(records).entries["time"] + " zone=Europe/Berlin"),)
    (record,) = transform_of(StageSpec(address, ("out",), fields=fields), "").apply("out", 0, records).records
    assert record.timestamp_ms == 1_609_862_400_000


def test_a_serial_port_is_reopened_after_it_was_unplugged(tmp_path: Path) -> None:
    link = tmp_path / "ttyUSB0"
    with closing(source_at(f"serial:{link}?baud=19200&columns=celsius,bar")) as source:
        for _ in range(2):
            wait_for(lambda: "No such file" in outage(source))
            controller, port = os.openpty()
            tty.setraw(port)
            link.symlink_to(os.ttyname(port))
            wait_for(lambda: not outage(source))
            with pytest.raises(Unavailable, match="another process uses the port"):
                discover(DiscoveryRequest(parse_address(f"serial:{link}")))
            os.write(controller, b"1,5;2\r21,5;2\r7")
            assert next_values(source) == [b'{"celsius":21.5,"bar":2}']
            link.unlink()
            os.close(port)
            os.close(controller)


def test_discovery_explains_why_it_finds_no_reading(tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("1,2\n3,4\n")
    for pattern, hint in (("*.csv", "columns=column_1"), ("*.log", "no file matches"), ("x?every=1s", "No such file")):
        with pytest.raises(NotFound) as caught:
            discover(DiscoveryRequest(parse_address(f"file:{tmp_path}/{pattern}")))
        assert hint in caught.value.hint


def test_a_refused_row_and_a_lost_response_repeat_no_other_row(
    broker: Running, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with connect(broker.address) as client:
        client.create_topic("rows", 1, {"max.message.bytes": "2000"})
    (tmp_path / "a.csv").write_text(f"n,note\n1,\n2,{os.urandom(9000).hex()}\n3,\n4,,torn\n5,\n")
    with stages_by_hand(broker.address, monkeypatch) as create:
        first = catch_up(create(spec := StageSpec(f"file:{tmp_path}/*.csv", ("rows?every=0s",))))
        assert first.progress.dead == 2
        (tmp_path / "b.csv").write_text("n,note\n6,\n")
        first._write(wait_for(lambda: first._source.read(first._positions, 0.1)))
        first._close(will_retry=True)
        catch_up(first)
        (tmp_path / "c.csv").write_text("n,note\n7,\n")
        catch_up(create(spec))
    assert [row["n"] for row in values(broker.address, "rows")] == [1, 3, 5, 6, 7]
