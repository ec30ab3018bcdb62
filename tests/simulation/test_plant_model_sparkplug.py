"""A Sparkplug node in the simulated plant yields the valid periods that the other outlets are tested with."""

import json
from collections.abc import Iterator
from dataclasses import replace
from itertools import count, groupby
from random import Random

import pytest

from headworks.connectors.mqtt.runtime.sparkplug.network import Network
from headworks.model.history.reports import ReportSpec
from headworks.records.event_order import HISTORICAL, WRONG_CLOCK
from headworks.streams.log.record_batch import Record
from support.plant_model.history import TOPIC, result_of
from support.plant_model.plant import Period, Plant, Source, epoch_ms, generate
from support.reports import measure, objects
from support.sizes import seeds, size
from support.sparkplug import message, metric, quality


def messages(plant: Plant, connection: Period, session: int) -> Iterator[Record]:
    """The node repeats its births for each connection. The aliases differ each time."""
    numbers = (number % 256 for number in count())
    yield message("NBIRTH", "n", next(numbers), at_ms=epoch_ms(connection.start_s))
    changes = {time_s for device in plant.devices for time_s in filter(connection.covers, device.change_times())}
    for time_s in sorted({connection.start_s, *changes}):
        for index, device in enumerate(plant.devices):
            path, at_ms, is_first = f"n/{device.key}", epoch_ms(time_s), time_s == connection.start_s
            rating = quality(0 if device.is_bad(time_s) else 192)
            entry = metric(device.value_at(time_s), alias=(index + session) % 3, properties=rating)
            if device.is_dead(time_s):
                if not (is_first or device.is_dead(time_s - 1)):
                    yield message("DDEATH", path, next(numbers), at_ms=at_ms)
            elif is_first or device.is_dead(time_s - 1):
                yield message("DBIRTH", path, next(numbers), metric(name="level") + entry, at_ms=at_ms)
            elif device.reading_at(time_s) != device.reading_at(time_s - 1):
                yield message("DDATA", path, next(numbers), entry, at_ms=at_ms)


def test_the_records_are_those_of_a_subscription() -> None:
    """Between a stop and the next start, the collection spans end the values."""
    for seed in seeds(size("PLANT_SEEDS", 560, gate=200)):
        plant, network = replace(generate(seed), source=Source("subscription")), Network()
        for session, connection in enumerate(plant.connections):
            records = [record for item in messages(plant, connection, session) for record in network.receive(item)]
            for device in plant.devices:
                own = (record for record in records if record.key == f"g/n/{device.key}:level".encode())
                actual = [(record.timestamp_ms, json.loads(record.value or b"")["value"]) for record in own]
                stored = (item for item in plant.records if item.key == device.key and connection.covers(item.time_s))
                expected = [(epoch_ms(item.time_s), item.value) for item in stored]
                assert changes_of(actual) == changes_of(expected), seed
            failed = {f"g/n/{item.key}" for item in plant.devices if item.reading_at(connection.end_s - 1) is None}
            known = {path for path, fault in network.faults("").items() if fault.is_confirmed}
            assert known == failed & network.inventory.keys(), seed
            downtime = plant.downtime_at(connection.end_s)
            if downtime and downtime.kind == "outage":
                network.disconnect(epoch_ms(connection.end_s))
            else:
                network = Network(network.inventory, epoch_ms(connection.end_s))


def sample(taken_s: int) -> bytes:
    """A meter that counts one unit per second."""
    return metric(10_000.0 + taken_s, name="meter", time=epoch_ms(taken_s))


def test_samples_in_any_order_keep_their_times_and_the_newest_is_current() -> None:
    for seed in seeds(size("PLANT_SEEDS", 560, gate=50)):
        chance, network = Random(seed), Network()
        newest_s, *times_s = chance.sample(range(-40, 0), 12)
        records = network.receive(message("NBIRTH", "n", 0, sample(newest_s), at_ms=epoch_ms(0)))
        for number, taken_s in enumerate(times_s, 1):
            added = network.receive(message("NDATA", "n", number, sample(taken_s), at_ms=epoch_ms(0) + number))
            assert (added[0].timestamp_ms, value_in(added[0])) == (epoch_ms(taken_s), 10_000 + taken_s), seed
            records += added + network.release()
            newest_s = max(newest_s, taken_s)
            current = [record for record in records if HISTORICAL not in record.headers][-1]
            last_in_history = sorted(records, key=lambda record: record.timestamp_ms)[-1]
            assert value_in(current) == value_in(last_in_history) == 10_000 + newest_s, seed
        assert not any(WRONG_CLOCK in record.headers for record in records), seed


@pytest.mark.parametrize("birth_stamp_s", [410, 1020])
def test_a_meter_that_is_forwarded_late_counts_in_the_right_quarter_hour(birth_stamp_s: int) -> None:
    """The birth has the reading of 410 s, with either that time or its own."""
    network, entry = Network(), metric(10_410.0, name="meter", time=epoch_ms(birth_stamp_s))
    records = network.receive(message("NBIRTH", "n", 0, entry, at_ms=epoch_ms(1020)))
    for number, taken_s in enumerate(range(470, 3720, 60), 1):
        records += network.receive(message("NDATA", "n", number, sample(taken_s), at_ms=epoch_ms(taken_s + 600)))
        records += network.expire(epoch_ms(taken_s + 659))
    report = ReportSpec("r", "r", TOPIC, (measure("increase", "value", name="total"),), per="15m")
    cells = objects(result_of(report, records, (), 900, 3600).cells)
    assert [cell["total"] for cell in cells] == [900, 900, 900]


def value_in(record: Record) -> float:
    return json.loads(record.value or b"")["value"]


def changes_of(readings: list[tuple[int, float | None]]) -> list[tuple[int, float | None]]:
    """A signal begins without a value."""
    return [next(run) for _, run in groupby([(0, None), *readings], lambda reading: reading[1])]
