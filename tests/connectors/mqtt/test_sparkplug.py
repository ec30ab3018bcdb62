"""Sparkplug B in process: values, sessions, losses and damaged messages."""

import json
import random
import struct
import subprocess
import sys
import threading
import time
import zlib
from contextlib import closing
from itertools import permutations
from pathlib import Path
from typing import Any

import pytest

from headworks.connector_api.registry import SOURCES, parse_address
from headworks.connectors.mqtt.runtime.sparkplug import network as network_module
from headworks.connectors.mqtt.runtime.sparkplug import source
from headworks.connectors.mqtt.runtime.sparkplug.network import Network
from headworks.errors import Unavailable
from headworks.model.stage.positions import Position
from headworks.records.event_order import HISTORICAL, RETAINED, STILL_CURRENT, WRONG_CLOCK, order_ms
from headworks.stage.live_source import MALFORMED
from headworks.streams.log.record_batch import Record
from support.mosquitto import mosquitto
from support.routes import source_at
from support.sizes import size
from support.sparkplug import fields, message, metric, quality
from support.waiting import wait_for

NOW_MS = 1_800_000_000_000
DEAD_LETTER = "dead letter"


def shown(records: list[Record]) -> dict[str, Any]:
    """By key, the last value, or its status unless it is good."""
    result = dict[str, Any]()
    for record in records:
        if reason := dict(record.headers).get(MALFORMED):
            result[DEAD_LETTER] = reason.decode()
            continue
        reading = json.loads(record.value or b"")
        value = reading["value"] if reading["text"] is None else reading["text"]
        by_quality = {"good": value, "uncertain": (value, reading["status"]), "bad": reading["status"]}
        result[(record.key or b"").decode().removeprefix("g/")] = by_quality[reading["quality"]]
    return result


def send(network: Network, kind: str, path: str, sequence: int | None, *metrics: bytes, at_s: int = 0) -> Any:
    return shown(network.receive(message(kind, path, sequence, *metrics, at_ms=NOW_MS + 1000 * at_s)))


def alerts(network: Network) -> dict[str, str]:
    return {path: fault.reason for path, fault in network.faults("").items() if fault.is_confirmed}


def session(number: int) -> bytes:
    return metric(name="bdSeq", type=4, long=number)


@pytest.fixture
def network() -> Network:
    born = Network()
    assert send(born, "NBIRTH", "n", 0, session(7), metric(1.0, name="load", alias=1, type=10)) == {"n:load": 1}
    assert send(born, "DBIRTH", "n/d", 1, metric(name="level", alias=2, type=2, int=5)) == {"n/d:level": 5}
    return born


@pytest.mark.parametrize(
    ("data_type", "parts", "expected"),
    [
        (1, {"int": 0xFF}, -1),
        (1, {"int": 0xFFFFFF80}, -128),
        (2, {"int": 2**64 - 300}, -300),
        (3, {"int": 2**31}, -(2**31)),
        (4, {"long": 2**64 - 5}, -5),
        (4, {"long": 2**63 + 1}, str(-(2**63) + 1)),
        (7, {"int": 2**32 - 1}, 2**32 - 1),
        (7, {"long": 2**32 - 1}, 2**32 - 1),
        (8, {"long": 2**64 - 1}, str(2**64 - 1)),
        (10, {"double": float("nan")}, "BadOutOfRange"),
        (11, {"boolean": 1}, 1),
        (12, {"text": ""}, ""),
        (13, {"long": 1500}, "1970-01-01T00:00:01.500+00:00"),
        (17, {"bytes": b"\0\1"}, "AAE="),
        (23, {"bytes": struct.pack("<2h", -30000, 30000)}, "[-30000,30000]"),
        (30, {"bytes": struct.pack("<f", 0.1)}, "[0.1]"),
        (32, {"bytes": b"\3\0\0\0\x20"}, "[false,false,true]"),
        (33, {"bytes": b"ABC\0\0hello\0"}, '["ABC","","hello"]'),
        (3, {"null": 1, "int": 0}, "BadNoValue"),
        (3, {"int": 1, "properties": quality(192)}, 1),
        (3, {"int": 1, "properties": quality(64)}, (1, "UncertainQuality")),
        (3, {"int": 1, "properties": quality(2)}, 1),
        (3, {"int": 1, "properties": quality(1073742081)}, (1, "UncertainQuality")),
        (3, {"int": 1, "properties": quality(1073742084)}, (1, "UncertainQuality")),
        (3, {"int": 1, "properties": quality(2**32 - 2147483126)}, "BadQuality"),
        (3, {"int": 1, "properties": quality(0)}, "BadQuality"),
        (3, {"int": 1, "properties": quality(500)}, "BadStale"),
    ],
)
def test_values_get_the_type_of_their_birth(data_type: int, parts: dict[str, Any], expected: Any) -> None:
    network = Network()
    send(network, "NBIRTH", "n", 0, metric(name="x", alias=0, type=data_type, null=1))
    assert send(network, "NDATA", "n", 1, metric(alias=0, **parts), at_s=1) == {"n:x": expected}


def test_a_value_that_does_not_fit_ends_the_previous_one(network: Network) -> None:
    result = send(network, "DDATA", "n/d", 2, metric(alias=2, int=70_000))
    assert result["n/d:level"] == "BadDecodingError" and "out of range" in result[DEAD_LETTER]


def test_templates_and_datasets_are_flattened(network: Network) -> None:
    def dataset(*weights: int) -> bytes:
        return fields((2, "kg"), (3, b"\2"), *((4, fields((1, fields((1, item))))) for item in weights))

    def motor(*members: bytes) -> bytes:
        return fields(*((2, item) for item in members))

    birth = (
        metric(name="Type", type=19, template=motor(metric(name="rpm", type=2, null=1)) + fields((5, 1))),
        metric(name="M", alias=3, template=motor(metric(name="rpm", type=2, int=9), metric(2.0, name="amps"))),
        metric(name="T", alias=4, type=16, dataset=dataset(1, 0xFFFF)),
    )
    expected = {"n/e:M.rpm": 9, "n/e:M.amps": 2, "n/e:T.0.kg": 1, "n/e:T.1.kg": -1}
    assert send(network, "DBIRTH", "n/e", 2, *birth) == expected
    data = metric(alias=3, template=motor(metric(name="rpm", int=0xFFFE))), metric(alias=4, dataset=dataset(3))
    assert send(network, "DDATA", "n/e", 3, *data) == {"n/e:M.rpm": -2, "n/e:T.0.kg": 3, "n/e:T.1.kg": "BadRemoved"}
    assert send(network, "DDATA", "n/e", 4, metric(alias=3, null=1))["n/e:M.amps"] == "BadRemoved"


def test_deaths_end_values_unless_they_are_stale(network: Network) -> None:
    for number in (6, 7):
        send(network, "NBIRTH", "n", 0, session(number), metric(1.0, name="load"))
    send(network, "DBIRTH", "n/d", 1, metric(name="level", alias=2, type=2, int=5))
    assert send(network, "NDEATH", "n", None, session(6)) == {} == alerts(network)
    assert send(network, "NDEATH", "n", None, session(7)) == {"n:load": "BadDeath", "n/d:level": "BadDeath"}
    assert list(alerts(network)) == ["g/n"] and network.nodes["g/n"].needs_birth
    assert list(send(network, "DDATA", "n/d", 2, metric(alias=2, int=6))) == [DEAD_LETTER]
    assert network.nodes["g/n"].needs_birth
    send(network, "NBIRTH", "n", 0, session(8))
    send(network, "DBIRTH", "n/d", 1, metric(2.0, name="other", alias=2))
    assert send(network, "DDATA", "n/d", 2, metric(3.0, alias=2)) == {"n/d:other": 3} and not alerts(network)
    assert send(network, "DDEATH", "n/d", 3) == {"n/d:other": "BadDeath"} and list(alerts(network)) == ["g/n/d"]


@pytest.mark.parametrize("number", [0, 6, 8])
def test_a_will_of_an_unknown_session_ends_values_unless_the_node_sends_again(network: Network, number: int) -> None:
    dead = {"n:load": "BadDeath", "n/d:level": "BadDeath"}
    assert send(network, "NDEATH", "n", None, session(number), at_s=1) == dead
    assert list(alerts(network)) == ["g/n"] and network.nodes["g/n"].needs_birth
    assert send(network, "NDATA", "n", 2, metric(2.0, alias=1), at_s=2) == {"n:load": 2, "n/d:level": 5}
    assert not alerts(network) and not network.nodes["g/n"].needs_birth
    assert send(network, "NDEATH", "n", None, session(number), at_s=3) == dead
    network.expire(NOW_MS + 8 * 86_400_000)
    assert "g/n/d" not in network.inventory


def received(network: Network, kind: str, *metrics: bytes, sent_s: float, arrival_s: float) -> list[Record]:
    """`sent_s` is on the node's clock."""
    sequence = 0 if kind == "NBIRTH" else (network.nodes["g/n"].sequence or 0) + 1
    sent = message(kind, "n", sequence, *metrics, at_ms=NOW_MS + round(1000 * sent_s))
    return network.receive(sent._replace(timestamp_ms=NOW_MS + round(1000 * arrival_s)))


def stored_s(network: Network, kind: str, *metrics: bytes, sent_s: float, arrival_s: float) -> list[float]:
    records = received(network, kind, *metrics, sent_s=sent_s, arrival_s=arrival_s)
    return [round((record.timestamp_ms - NOW_MS) / 1000, 1) for record in records]


def flow(at_s: float, value: float = 1.0, **parts: Any) -> bytes:
    return metric(value, name="flow", time=NOW_MS + round(1000 * at_s), **parts)


def timeline(records: list[Record]) -> list[tuple[Any, ...]]:
    """The second and the value of each record, followed by its marks."""
    marks = {HISTORICAL: "historical", WRONG_CLOCK: "misdated"}
    return [
        (
            round((record.timestamp_ms - NOW_MS) / 1000, 1),
            *shown([record]).values(),
            *(name for header, name in marks.items() if header in record.headers),
        )
        for record in records
    ]


def sent(network: Network, at_s: float, *metrics: bytes, kind: str = "NDATA") -> list[tuple[Any, ...]]:
    """The timeline of a punctual message from a node with a correct clock."""
    return timeline(received(network, kind, *metrics, sent_s=at_s, arrival_s=at_s))


def born_with(entry: bytes) -> Network:
    network = Network()
    assert [item[0] for item in sent(network, 0, entry, kind="NBIRTH")] == [0]
    return network


@pytest.mark.parametrize("ahead_s", [0, -20, -3600, -1_700_000_000, 240, 3600])
@pytest.mark.parametrize("is_stopped", [False, True])
def test_the_clock_of_a_node_moves_no_change_or_death(ahead_s: int, is_stopped: bool) -> None:
    network = Network()
    for kind, at_s in (("NBIRTH", 0), ("NDATA", 4), ("NDATA", 16), ("NDATA", 50), ("NDEATH", 52), ("NBIRTH", 62)):
        node_s = ahead_s if is_stopped else at_s + ahead_s
        records = received(network, kind, flow(node_s, at_s), sent_s=node_s, arrival_s=at_s)
        assert timeline(records) == [(at_s, "BadDeath" if kind == "NDEATH" else at_s)]


@pytest.mark.parametrize("stamp_s", [-9, 20, 3600, 10**15, -1_700_000_000])
def test_a_stopped_future_or_unset_timestamp_is_replaced_and_marked(stamp_s: int) -> None:
    network = born_with(flow(-9, 0))
    for at_s in (5, 10, 15, 16):
        assert sent(network, at_s, flow(stamp_s, at_s)) == [(at_s, at_s, "misdated")]
    assert sent(network, 30, flow(29, 1)) == [(29, 1)]


def test_an_older_sample_keeps_its_time_and_does_not_become_current() -> None:
    network = born_with(flow(0, 0))
    assert sent(network, 6, flow(5, 5)) == [(5, 5)]
    assert sent(network, 7, flow(2, 4)) == [(2, 4, "historical")]
    assert sent(network, 10, flow(9, 7), flow(8, 6)) == [(9, 7), (8, 6, "historical")]
    assert sent(network, 11, flow(3, properties=quality(0))) == [(3, "BadQuality", "historical")]
    assert not alerts(network)
    assert sent(network, 13, flow(9, 7)) == []


@pytest.mark.parametrize("parts", [{}, {"historical": 1}])
def test_samples_from_before_the_birth_keep_their_times(parts: dict[str, int]) -> None:
    network, times_s = born_with(flow(0, 0)), (-40 * 86400, -299, -199, -19, -14, -9)
    samples = (flow(at_s, at_s, **parts) for at_s in times_s)
    assert sent(network, 1, *samples) == [(at_s, at_s, "historical") for at_s in times_s]
    assert sent(network, 3, flow(2.9, 4)) == [(2.9, 4)]


def test_a_sample_that_is_newer_than_the_value_of_the_birth_replaces_it() -> None:
    network = born_with(flow(-600, 0))
    records = received(network, "NDATA", flow(-19, 1), flow(-14, 2), sent_s=1, arrival_s=1)
    assert timeline(records) == [(-19, 1), (-14, 2)]
    assert [order_ms(record) for record in records] == [NOW_MS] * 2
    for taken_s in range(2, 20, 2):
        assert sent(network, taken_s + 8, flow(taken_s, 3)) == [(taken_s, 3)]
    assert timeline(network.expire(NOW_MS + 60_000)) == [(0, 2, "historical")]
    assert not network.is_holding
    assert not str(network.clocks)


def test_a_delayed_sample_does_not_erase_an_outage() -> None:
    network = born_with(flow(-9, 0))
    assert sent(network, 5, kind="NDEATH") == [(5, "BadDeath")]
    assert sent(network, 12, flow(4, 1)) == [(4, 1)]
    assert network.is_holding and timeline(network.release()) == [(12, 1, "historical")]


def test_the_current_value_follows_a_metric_whose_clock_was_set_back() -> None:
    network = born_with(flow(0, 0))
    assert sent(network, 10, flow(-3590, 1)) == [(-3590, 1, "historical")]
    assert sent(network, 20, flow(-3580, 2)) == [(-3580, 2, "misdated")]
    assert str(network.clocks) == "the clock of 'g/n:flow' is 1 h behind"


def test_a_better_measure_of_the_clock_does_not_swap_samples() -> None:
    network = Network()
    received(network, "NBIRTH", flow(0, 0), sent_s=0, arrival_s=1)
    assert timeline(received(network, "NDATA", flow(4, 1), sent_s=5, arrival_s=6)) == [(5, 1)]
    assert timeline(received(network, "NDATA", flow(4.5, 2), sent_s=7, arrival_s=7)) == [(5, 2)]


@pytest.mark.parametrize("ahead_s", [0, -3600, 240])
def test_buffered_delayed_and_historical_values_keep_their_times(ahead_s: int) -> None:
    network = Network()
    stored_s(network, "NBIRTH", flow(ahead_s - 900), sent_s=ahead_s, arrival_s=0)
    entries = flow(ahead_s - 50, historical=1), *(flow(ahead_s + at_s, value) for value, at_s in enumerate((2, 2, 7)))
    assert stored_s(network, "NDATA", *entries, sent_s=ahead_s + 10, arrival_s=10) == [-50, 2, 2, 7]
    for at_s in (12, 20):
        assert stored_s(network, "NDATA", flow(ahead_s + at_s), sent_s=ahead_s + at_s, arrival_s=40) == [at_s]
    for at_s, step_s in ((50, -600), (55, -600), (60, 900), (65, 900)):
        node_s = ahead_s + at_s + step_s
        assert stored_s(network, "NDATA", flow(node_s), sent_s=node_s, arrival_s=at_s) == [at_s]


@pytest.mark.parametrize("kind", ["NDATA", "NBIRTH"])
@pytest.mark.parametrize("step_s", [6, 30, 59])
def test_a_small_step_back_of_the_clock_is_corrected_and_reported(kind: str, step_s: int) -> None:
    network = Network()
    stored_s(network, "NBIRTH", flow(0), sent_s=0, arrival_s=0)
    for at_s in (100, 104):  # which cannot be told from a delay yet
        stored_s(network, "NDATA", flow(at_s - step_s), sent_s=at_s - step_s, arrival_s=at_s)
    assert not network.incidents
    assert stored_s(network, kind, flow(115 - step_s), sent_s=115 - step_s, arrival_s=115) == [115]
    assert f"set back by {step_s} s" in network.incidents.pop("g/n")
    assert stored_s(network, "NDATA", flow(130 - step_s), sent_s=130 - step_s, arrival_s=130) == [130]
    assert not network.incidents


def test_a_backlog_or_a_repeated_delay_is_no_step_of_the_clock() -> None:
    network = Network()
    stored_s(network, "NBIRTH", flow(0), sent_s=0, arrival_s=0)
    for sent_s, arrival_s in ((1, 31), (2, 31), (20, 45), (46, 46), (47, 72), (73, 76), (88, 91)):
        assert stored_s(network, "NDATA", flow(sent_s), sent_s=sent_s, arrival_s=arrival_s) == [sent_s]
    assert not network.incidents


def after_outage(ahead_before_s: int, ahead_after_s: int) -> Network:
    """The node is born at 0 s, dies at 5 s, and is born again at 20 s."""
    network = Network()
    for kind, at_s, ahead_s in (("NBIRTH", 0, ahead_before_s), ("NDEATH", 5, 0), ("NBIRTH", 20, ahead_after_s)):
        received(network, kind, flow(at_s + ahead_s), sent_s=at_s + ahead_s, arrival_s=at_s)
    return network


@pytest.mark.parametrize("ahead_s", [0, -30, -3600, 240])
def test_a_message_with_history_does_not_measure_the_clock(ahead_s: int) -> None:
    network = after_outage(ahead_s, ahead_s)
    for at_s in (10, 15):
        (old,) = received(network, "NDATA", flow(ahead_s + at_s, historical=1), sent_s=ahead_s + at_s, arrival_s=21)
        assert (old.timestamp_ms, shown([old])) == (NOW_MS + 1000 * at_s, {"n:flow": 1}) and HISTORICAL in old.headers
    assert stored_s(network, "NDATA", flow(ahead_s + 30), sent_s=ahead_s + 30, arrival_s=30) == [30]


@pytest.mark.parametrize(("before_s", "after_s"), [(-3600, 0), (-30, 0), (-5, 0), (12, 0), (240, 0), (0, -30), (0, 9)])
def test_history_across_a_change_of_the_clock_is_a_dead_letter(before_s: int, after_s: int) -> None:
    network = after_outage(before_s, after_s)
    for node_s in (before_s + 10, after_s + 15):
        records = received(network, "NDATA", flow(node_s, historical=1), sent_s=after_s + 25, arrival_s=25)
        assert list(shown(records)) == [DEAD_LETTER]
    received(network, "NBIRTH", flow(after_s + 400), sent_s=after_s + 400, arrival_s=400)
    assert stored_s(network, "NDATA", flow(after_s + 390, historical=1), sent_s=after_s + 401, arrival_s=401) == [390]


def test_history_needs_a_usable_time_and_shares_the_doubt_about_its_clock() -> None:
    network = after_outage(0, 0)
    for entry in (metric(1.0, name="flow", historical=1), flow(40, historical=1)):
        ((_, reason),) = sent(network, 30, entry)
        assert "missing, in the future" in reason
    assert sent(network, 31, flow(271)) == [(31, 1, "misdated")]
    assert sent(network, 32, flow(10, historical=1)) == [(10, 1, "historical", "misdated")]


@pytest.mark.parametrize("births", [[], [0], [0, 0]])
def test_a_node_is_asked_after_a_will_until_it_is_born(births: list[int]) -> None:
    network = Network({"g/n": 0}, NOW_MS)
    for number in births:
        send(network, "NBIRTH", "n", 0, session(number))
    send(network, "NDEATH", "n", None, session(0))
    assert network.nodes["g/n"].needs_birth and "death certificate" in alerts(network)["g/n"]
    assert send(network, "NBIRTH", "n", 0, session(0), flow(0)) == {"n:flow": 1}
    assert not network.nodes["g/n"].needs_birth and not alerts(network)


def test_the_history_ends_with_the_current_value(network: Network) -> None:
    newer, unknown = metric(5000.0, alias=1, time=NOW_MS + 1000, historical=1), flow(-60, historical=1)
    current, ended, earlier = network.receive(message("NDATA", "n", 2, newer, unknown, at_ms=NOW_MS + 2000))
    assert (current.timestamp_ms, STILL_CURRENT in current.headers) == (NOW_MS + 1000, True)
    assert (ended.timestamp_ms, shown([ended])) == (NOW_MS + 2000, {"n:flow": "BadNoValue"})
    assert (earlier.timestamp_ms, HISTORICAL in earlier.headers) == (NOW_MS - 60_000, True)


def test_a_new_birth_ends_what_it_does_not_repeat(network: Network) -> None:
    assert send(network, "NBIRTH", "n", 0, session(8), at_s=5) == {"n:load": "BadRemoved"}
    assert network.expire(NOW_MS + 6000) == [] and not alerts(network)
    (ended,) = network.expire(NOW_MS + 16_000)
    assert (shown([ended]), ended.timestamp_ms) == ({"n/d:level": "BadNoBirth"}, NOW_MS + 5000)
    assert list(alerts(network)) == ["g/n/d"]
    network.expire(NOW_MS + 8 * 86_400_000)
    assert network.inventory == {"g/n": 0}


def test_a_gap_makes_values_uncertain_until_a_birth(network: Network) -> None:
    for sequence in (*range(2, 256), 0, 1):
        assert send(network, "NDATA", "n", sequence, metric(sequence, alias=1)) == {"n:load": sequence}
    gap = "UncertainSequenceGap"
    records = network.receive(message("NDATA", "n", 3, metric(2.0, alias=1), at_ms=NOW_MS + 9000))
    assert shown(records) == {"n:load": (2, gap), "n/d:level": (5, gap)}
    assert [record.timestamp_ms - NOW_MS for record in records] == [1, 1, 9000]
    assert send(network, "NDATA", "n", 4, metric(3.0, alias=1)) == {"n:load": (3, gap)}
    assert "messages were lost" in alerts(network)["g/n"] and network.nodes["g/n"].needs_birth
    assert send(network, "NBIRTH", "n", 0, metric(4.0, name="load")) == {"n:load": 4}
    assert not alerts(network) and not network.nodes["g/n"].needs_birth


def test_a_gap_that_may_hide_a_birth_ends_the_aliases(network: Network) -> None:
    result = send(network, "DDATA", "n/d", 1, metric(alias=2, int=6))
    assert result.pop(DEAD_LETTER) and result == {"n:load": "BadNoBirth", "n/d:level": "BadNoBirth"}


def session_messages(count: int, first_s: int = 0) -> list[Record]:
    """A birth of a node and of its device, and then changes of the device. Each value is its message's time."""
    births = ("NBIRTH", "n", session(7)), ("DBIRTH", "n/d", metric(first_s + 1.0, name="level", alias=2, type=10))
    changes = [("DDATA", "n/d", metric(float(first_s + number), alias=2)) for number in range(2, count)]
    return [
        message(kind, path, number % 256, entry, at_ms=NOW_MS + 1000 * (first_s + number))
        for number, (kind, path, entry) in enumerate((*births, *changes))
    ]


def levels(network: Network, messages: list[Record], arrival_s: int) -> list[Any]:
    arrivals = (item._replace(timestamp_ms=NOW_MS + 1000 * arrival_s) for item in messages)
    return [value for item in arrivals for record in network.receive(item) for value in shown([record]).values()]


@pytest.mark.parametrize("is_first_session", [False, True])
def test_swapped_and_repeated_messages_are_put_in_order(is_first_session: bool) -> None:
    messages = session_messages(5, first_s=10)
    for order in permutations(messages):
        for repeated in order:
            network = Network(reorder_ms=2000)
            levels(network, [] if is_first_session else session_messages(7), 7)
            assert levels(network, [*order[:4], repeated, order[4]], 15) == [11, 12, 13, 14]
            assert not (network.held_count or network.expire(NOW_MS + 60_000) or alerts(network))


def test_a_swap_keeps_the_time_of_each_sample_when_the_numbers_wrap() -> None:
    network, messages = Network(reorder_ms=2000), session_messages(258)
    messages[255:257] = messages[256], messages[255]._replace(timestamp_ms=NOW_MS + 256_500)
    records = [record for item in messages for record in network.receive(item)]
    assert [(shown([record])["n/d:level"], record.timestamp_ms // 10) for record in records] == [
        (number, NOW_MS // 10 + 100 * number) for number in range(1, 258)
    ]


@pytest.mark.parametrize("end", ["timeout", "death", "birth", "disconnect", "limit"])
def test_held_messages_are_stored_as_uncertain_if_the_missing_one_does_not_come(end: str) -> None:
    network, messages = Network(reorder_ms=2000), session_messages(110)
    assert levels(network, [*messages[:2], messages[3]], 3) == [1]
    assert not network.expire(NOW_MS + 4900) and network.held_count == 1
    records = {
        "timeout": lambda: network.expire(NOW_MS + 5000),
        "death": lambda: network.receive(message("NDEATH", "n", None, session(7), at_ms=NOW_MS + 4000)),
        "birth": lambda: network.receive(session_messages(2, first_s=4)[0]),
        "disconnect": lambda: network.disconnect(NOW_MS + 4000),
        "limit": lambda: [record for item in messages[4:] for record in network.receive(item)],
    }[end]()
    assert [shown([record])["n/d:level"] for record in records[:2]] == [(n, "UncertainSequenceGap") for n in (1, 3)]
    assert not network.held_count


@pytest.mark.parametrize("reorder_ms", [0, 2000])
def test_a_message_after_the_timeout_is_stored_at_its_own_time(reorder_ms: int) -> None:
    network, messages, gap = Network(reorder_ms=reorder_ms), session_messages(11), "UncertainSequenceGap"
    for item in (*messages[:2], *messages[3:9]):
        network.receive(item)
        network.expire(item.timestamp_ms)
    late = messages[2]._replace(timestamp_ms=NOW_MS + 8500)
    assert timeline(network.receive(late)) == [(2, (2, gap), "historical")]
    assert timeline(network.receive(messages[9])) == [(9, (9, gap))]
    assert "messages were lost" in alerts(network)["g/n"]


def test_a_late_message_does_not_use_the_aliases_of_a_later_birth(network: Network) -> None:
    send(network, "DBIRTH", "n/d", 3, metric(1.0, name="other", alias=2), at_s=5)
    assert list(send(network, "DDATA", "n/d", 2, metric(9.0, alias=2), at_s=4)) == [DEAD_LETTER]
    assert send(network, "DDATA", "n/d", 4, metric(2.0, alias=2), at_s=6) == {"n/d:other": (2, "UncertainSequenceGap")}


def stamped(kind: str, sequence: int, value: float, sent_s: float, name: str = "T") -> Record:
    """A message with one metric under the alias 1. It arrives when it is sent."""
    declaration = {"name": name, "type": 10} if kind.endswith("BIRTH") else {}
    at_ms = NOW_MS + round(1000 * sent_s)
    entry = metric(value, alias=1, time=at_ms, **declaration)
    return message(kind, "n" if kind.startswith("N") else "n/d", sequence, entry, at_ms=at_ms)


def arriving(item: Record, arrival_s: float) -> Record:
    return item._replace(timestamp_ms=NOW_MS + round(1000 * arrival_s))


def played(network: Network, *messages: Record) -> list[tuple[Any, ...]]:
    """The timeline of these messages, including those that are still held at the end."""
    records = list[Record]()
    for item in messages:
        records += network.expire(item.timestamp_ms) + network.receive(item)
    return timeline(records + network.expire(messages[-1].timestamp_ms + 2000))


@pytest.mark.parametrize("reorder_ms", [0, 2000])
@pytest.mark.parametrize("number", [1, 2, 3])
def test_a_message_from_before_a_rebirth_is_historical(reorder_ms: int, number: int) -> None:
    network = Network(reorder_ms=reorder_ms)
    played(network, stamped("NBIRTH", 0, 0, 0), *(stamped("NDATA", n, n, n / 10) for n in range(1, number)))
    late = arriving(stamped("NDATA", number, number, 1), 2.3)
    assert played(network, stamped("NBIRTH", 0, 10, 2), late) == [(2, 10), (1, number, "historical")]
    changes = (stamped("NDATA", n, 10 + n, 5 + n) for n in (1, 2, 3))
    assert played(network, *changes) == [(6, 11), (7, 12), (8, 13)]
    assert not (alerts(network) or network.incidents or network.nodes["g/n"].clock.settled_ms)


def test_the_next_message_of_the_earlier_session_is_historical_after_any_delay() -> None:
    messages = stamped("NBIRTH", 0, 0, 0), stamped("NBIRTH", 0, 10, 2), arriving(stamped("NDATA", 1, 1, 1), 600)
    assert played(Network(reorder_ms=2000), *messages) == [(0, 0), (2, 10), (1, 1, "historical")]


@pytest.mark.parametrize(("index", "arrival_s"), [(0, 2.3), (1, 2.3), (2, 2.3), (2, 600)])
def test_a_repeat_from_before_a_rebirth_is_dropped(index: int, arrival_s: float) -> None:
    network = Network(reorder_ms=2000)
    earlier = stamped("NBIRTH", 0, 0, 0), stamped("DBIRTH", 1, 0, 0), stamped("NDATA", 2, 1, 1)
    played(network, *earlier, stamped("NBIRTH", 0, 10, 2), stamped("DBIRTH", 1, 10, 2))
    change = stamped("NDATA", 2, 11, arrival_s + 1)
    assert played(network, arriving(earlier[index], arrival_s), change) == [(arrival_s + 1, 11)]
    assert not alerts(network)


def test_a_message_from_before_a_rebirth_has_the_aliases_of_its_own_birth() -> None:
    network, late = Network(reorder_ms=2000), arriving(stamped("NDATA", 1, 1, 1), 2.3)
    played(network, stamped("NBIRTH", 0, 0, 0), stamped("NBIRTH", 0, 10, 2, name="other"))
    (record,) = network.receive(late)
    assert (record.key, timeline([record])) == (b"g/n:T", [(1, 1, "historical")])
    network = Network(reorder_ms=2000)
    played(network, stamped("NBIRTH", 0, 10, 2))
    assert list(shown(network.receive(late))) == [DEAD_LETTER]


def test_a_device_birth_from_before_a_rebirth_is_a_dead_letter() -> None:
    network = Network(reorder_ms=2000)
    played(network, stamped("NBIRTH", 0, 0, 0), stamped("NBIRTH", 0, 10, 2))
    assert list(shown(network.receive(arriving(stamped("DBIRTH", 1, 1, 1), 2.3)))) == [DEAD_LETTER]
    assert played(network, stamped("DBIRTH", 1, 11, 3)) == [(3, 11)]


def test_a_device_birth_may_be_stamped_before_that_of_its_node() -> None:
    messages = stamped("NBIRTH", 0, 0, 2), arriving(stamped("DBIRTH", 1, 1, 1.9), 2)
    assert played(Network(reorder_ms=2000), *messages) == [(2, 0), (2, 1)]


def test_a_message_from_before_a_rebirth_does_not_hide_a_loss() -> None:
    network, gap = Network(reorder_ms=2000), "UncertainSequenceGap"
    played(network, stamped("NBIRTH", 0, 0, 0), stamped("NBIRTH", 0, 10, 2), arriving(stamped("NDATA", 1, 1, 1), 2.3))
    assert played(network, stamped("NDATA", 2, 12, 5)) == [(2, (10, gap)), (5, (12, gap))]


@pytest.mark.parametrize("reorder_ms", [0, 2000])
@pytest.mark.parametrize("step_s", [1.5, 8, 50, 90, 3600])
@pytest.mark.parametrize(("interval_s", "count"), [(1, 12), (20, 2), (0.01, 300)])
def test_a_clock_that_is_set_back_just_after_a_birth_recovers(
    reorder_ms: int, step_s: float, interval_s: float, count: int
) -> None:
    network, times_s = Network(reorder_ms=reorder_ms), [101 + n * interval_s for n in range(count)]
    played(network, stamped("NBIRTH", 0, 0, 0), stamped("NBIRTH", 0, 0, 100))
    changes = (arriving(stamped("NDATA", n % 256, n, at_s - step_s), at_s) for n, at_s in enumerate(times_s, 1))
    current = [entry for entry in played(network, *changes) if "historical" not in entry]
    assert [value for _, value in current] == list(range(1, count + 1))
    assert [at_s for at_s, _ in current] == pytest.approx(times_s, abs=0.06)
    assert not alerts(network)


def test_a_missing_number_with_a_later_timestamp_is_of_another_session(network: Network) -> None:
    send(network, "NDATA", "n", 3, metric(2.0, alias=1), at_s=5)
    assert send(network, "NDATA", "n", 2, metric(3.0, alias=1), at_s=9)["n:load"] == "BadNoBirth"
    assert "has gone from 3 to 2 without a birth" in alerts(network)["g/n"]


def test_the_status_names_a_number_that_is_repeated_with_other_content(network: Network) -> None:
    send(network, "NDATA", "n", 1, metric(2.0, alias=1), at_s=1)
    assert "two different messages with the sequence number 1" in alerts(network)["g/n"]
    send(network, "NBIRTH", "n", 0, at_s=2)
    send(network, "DBIRTH", "n/d", 1, at_s=2)
    assert not alerts(network)


def test_the_numbers_of_a_session_whose_birth_is_lost_do_not_continue_the_previous_one() -> None:
    network = Network(reorder_ms=2000)
    levels(network, session_messages(4), 4)
    assert levels(network, session_messages(6, first_s=10)[2:], 15) == []
    assert set(shown(network.expire(NOW_MS + 17_000))) == {"n/d:level", DEAD_LETTER} and alerts(network)


def test_a_stopping_source_stores_the_held_messages(tmp_path: Path) -> None:
    stopping, places, records = threading.Event(), {0: Position(0)}, list[Record]()
    with mosquitto(tmp_path) as broker:
        address = f"{broker.url}/spBv1.0/#?format=sparkplug&reorder_timeout=30s"
        with closing(source_at(address, stopping=stopping)) as stage_source:
            stage_source.receive(0)
            for item in (*session_messages(2), session_messages(4)[3]):
                broker.publish((item.key or b"").decode(), [item.value or b""])
            wait_for(lambda: records.extend(stage_source.receive(0.02)) or stage_source.backlog(places).records)
            assert shown(records) == {"n/d:level": 1}
            stopping.set()
            assert stage_source.is_holding
            (batch,) = stage_source.read(places, 0)
            assert shown(list(batch.records)) == {"n/d:level": (3, "UncertainSequenceGap")}


def test_without_a_birth_only_self_describing_values_are_stored(network: Network) -> None:
    assert set(shown(network.disconnect(NOW_MS)).values()) == {"BadNotConnected"}
    for unborn in (network, Network(network.inventory, NOW_MS)):
        assert list(alerts(unborn)) == ["g/n"]
        data = metric(alias=2, int=6), metric(name="level", int=0xFFFF), metric(2.5, name="flow")
        result = send(unborn, "DDATA", "n/d", 9, *data)
        assert "alias 2" in result[DEAD_LETTER] and "its type" in result.pop(DEAD_LETTER)
        assert result == {"n/d:flow": 2.5}


def test_a_shared_alias_and_a_retained_birth_are_not_trusted(network: Network) -> None:
    send(network, "DBIRTH", "n/e", 2, metric(1.0, name="a", alias=5), metric(1.0, name="b", alias=5))
    assert list(send(network, "DDATA", "n/e", 3, metric(2.0, alias=5))) == [DEAD_LETTER]
    retained = message("NBIRTH", "m", 0, metric(1.0, name="a"), at_ms=NOW_MS)._replace(headers=(RETAINED,))
    assert list(shown(network.receive(retained))) == [DEAD_LETTER]
    assert send(network, "NCMD", "n", None, metric(1.0, name="a")) == {}


def test_limits_make_dead_letters(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    nested = metric(1.0, name="x")
    for _ in range(20):
        nested = metric(name="x", template=fields((2, nested)))
    assert "nested" in send(network, "NDATA", "n", 2, nested)[DEAD_LETTER]
    bomb = fields((4, "SPBV1.0_COMPRESSED"), (5, zlib.compress(bytes(9 << 20))))
    assert "8 MiB" in shown(network.receive(Record(b"spBv1.0/g/NDATA/n", bomb, (), NOW_MS)))[DEAD_LETTER]
    monkeypatch.setattr(network_module, "SIGNALS_MAX", 2)
    monkeypatch.setattr(network_module, "DEVICES_MAX", 2)
    assert "2 metrics" in send(network, "NDATA", "n", 3, metric(1.0, name="new"))[DEAD_LETTER]
    assert "2 nodes and devices" in send(network, "NBIRTH", "m", 0)[DEAD_LETTER]


def test_a_message_outside_the_format_or_its_limits_is_a_dead_letter() -> None:
    network = Network()
    assert "more than 50,000 entries" in send(network, "NBIRTH", "n", 0, *[b""] * 50_001)[DEAD_LETTER]
    assert "not in the format of Protocol Buffers" in send(network, "NBIRTH", "n", 0, b"{}")[DEAD_LETTER]


def test_only_sparkplug_loads_protobuf() -> None:
    program = """
import sys
from headworks.connectors.mqtt.runtime import discovery, source, target
assert "google.protobuf" not in sys.modules
from headworks.connectors.mqtt.runtime.sparkplug import source
assert "google.protobuf" in sys.modules
"""
    subprocess.run([sys.executable, "-c", program], check=True)


def test_damaged_messages_raise_nothing() -> None:
    rng, network = random.Random(1), Network(reorder_ms=20)
    table = fields((2, "kg"), (3, 2), (4, fields((1, fields((1, 7))))))
    members = fields((2, metric(name="t", dataset=table)), (3, fields((1, "p"), (2, 3), (3, 1))))
    metrics = [session(1), metric(name="m", alias=1, template=members), metric(1.5, alias=2, properties=quality(192))]
    metrics += [metric(name="a", type=kind, bytes=b"\x08\0\0\0\xff\xff\xff\x7f", time=NOW_MS) for kind in range(22, 35)]
    metrics += [metric(name="i", type=kind, long=2**64 - 1, time=2**64 - 1) for kind in range(1, 14)]
    topics = [(f"N{kind}", "n") for kind in ("BIRTH", "DATA", "DEATH")] + [("DBIRTH", "n/d"), ("DDATA", "n/d")]
    for number in range(size("FUZZ_MESSAGES", 100_000, gate=3000)):
        intact = message(*rng.choice(topics), number % 256, *rng.sample(metrics, 3), at_ms=NOW_MS + number)
        data = bytearray(intact.value or b"")
        for _ in range(rng.randrange(4)):
            at = rng.randrange(len(data) + 1)
            data[at : at + rng.choice((0, 1, 1, 1, 1, 9))] = rng.randbytes(rng.choice((0, 1, 1, 1, 1, 3)))
        shown([*network.receive(intact._replace(value=bytes(data))), *network.expire(NOW_MS + number)])
        network.faults("")


@pytest.mark.parametrize(
    ("rest", "problem"),
    [
        ("spBv1.0/g/+/n/#?format=sparkplug&rebirth=true&also=spBv1.0/h/#", ""),
        ("spBv1.0/g/DDATA/#?format=sparkplug", "all messages of a node"),
        ("$share/a/spBv1.0/#?format=sparkplug", "all messages of a node"),
        ("spBv1.0/#?reorder_timeout=5s", "needs `format=sparkplug`"),
        ("spBv1.0/#?rebirth=true", "needs `format=sparkplug`"),
    ],
)
def test_filters_must_cover_whole_nodes(rest: str, problem: str) -> None:
    found = SOURCES["mqtt"].problem(parse_address(f"mqtt://127.0.0.1/{rest}"))
    assert problem in found.message if found and problem else not (found or problem)


@pytest.mark.parametrize("option", ["", "&rebirth=true"])
def test_rebirths_are_optional_and_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, option: str) -> None:
    monkeypatch.setattr(source, "CHECK_S", 0.01)
    monkeypatch.setattr(source, "REBIRTH_S", 3600.0)
    records = list[Record]()

    def publish(kind: str, sequence: int, entry: bytes) -> None:
        count, sent = len(records), message(kind, "n", sequence, entry, at_ms=int(time.time() * 1000))
        broker.publish((sent.key or b"").decode(), [sent.value or b""])
        wait_for(lambda: records.extend(listener.receive(0.02)) or len(records) > count)
        for _ in range(3):
            listener.receive(0.02)

    with mosquitto(tmp_path) as broker, broker.subscribed("#") as published:
        address = parse_address(f"{broker.url}/spBv1.0/#?format=sparkplug{option}")
        with closing(source.Listener(address, Network())) as listener:
            listener.receive(0)
            for sequence in range(3):
                publish("NDATA", sequence, metric(1.0, alias=1))
            publish("NBIRTH", 0, metric(1.0, name="x"))
            wait_for(lambda: "BIRTH" in published[-1][0])
            assert [topic for topic, _ in published if "CMD" in topic] == ["spBv1.0/g/NCMD/n"] * bool(option)
            broker.publish("spBv1.0/STATE/host", [b"{}"] * 1100)  # more than may be unacknowledged
            publish("NDATA", 1, metric(2.0, name="x"))
            broker.stop()
            with pytest.raises(Unavailable):
                for _ in range(100):
                    listener.receive(0.1)
            broker.start()
            assert shown(listener.receive(0)) == {"n:x": "BadNotConnected"}


def test_a_will_ends_a_long_wait_for_the_next_request(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def requests() -> int:
        listener.receive(0.02)
        return sum("NCMD" in topic for topic, _ in published)

    monkeypatch.setattr(source, "CHECK_S", 0.01)
    monkeypatch.setattr(source, "REBIRTH_S", 3600.0)
    with mosquitto(tmp_path) as broker, broker.subscribed("#") as published:
        address = parse_address(f"{broker.url}/spBv1.0/#?format=sparkplug&rebirth=true")
        with closing(source.Listener(address, Network({"g/n": 0}, NOW_MS))) as listener:
            wait_for(lambda: requests() == 1)
            monkeypatch.setattr(source, "REBIRTH_S", 0.01)
            broker.publish("spBv1.0/g/NDEATH/n", [fields((2, session(4)))])
            wait_for(lambda: requests() > 2)
