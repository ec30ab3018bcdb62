"""The schedule of a line, against a simulated gateway that forwards one request at a time to its serial bus."""

import itertools
from collections import Counter, defaultdict

import pytest

from headworks.stage.polling.line_schedule import LineSchedule

RESPONSE_S = 0.02


def simulate(is_silent, *, every_s, timeout_s, gateway_s, devices=7, rounds=400):
    """Return the rounds in which each device was read, and the number of its failed polls."""
    schedule = LineSchedule(devices, every_s, timeout_s)
    read, failures = defaultdict(list), Counter()
    now = bus_free_at = 0.0
    number = 0
    while number < rounds:
        now = max(now, number * every_s)
        for device in schedule.begin_round((number + 1) * every_s):
            if not schedule.is_due(device, now):
                continue
            deadline = now + schedule.timeout_s(now)
            bus_free_at = max(now, bus_free_at) + (gateway_s if is_silent(device, number) else RESPONSE_S)
            if is_silent(device, number) or bus_free_at > deadline:
                schedule.failed(device, now, deadline)
                failures[device] += 1
                now = deadline
            else:
                now = bus_free_at
                schedule.responded(device, now)
                read[device].append(number)
        number = max(number + 1, int(now // every_s))
    return read, failures


def missed(rounds, end=400):
    return sorted(set(range(rounds[0], end)) - set(rounds))


@pytest.mark.parametrize(("every_s", "timeout_s", "gateway_s"), [(5, 3, 1), (5, 3, 3), (1, 0.5, 1.5), (60, 3, 3)])
def test_a_working_meter_misses_only_the_lost_response(every_s, timeout_s, gateway_s):
    for (meter, neighbour), lost in zip(itertools.permutations(range(7), 2), itertools.count(30)):

        def is_silent(device, number, meter=meter, neighbour=neighbour, lost=lost):
            return device not in (meter, neighbour) or (device, number) == (meter, lost)

        read, failures = simulate(is_silent, every_s=every_s, timeout_s=timeout_s, gateway_s=gateway_s, rounds=100)
        assert (failures[meter], failures[neighbour]) == (1, 0)
        assert max(read[meter][0], read[neighbour][0]) * every_s <= 20
        if gateway_s < every_s:
            assert (missed(read[meter], 100), missed(read[neighbour], 100)) == ([lost], [])
        else:  # the lost response itself blocks the bus for more than a round
            assert set(missed(read[meter], 100)) <= {lost, lost + 1}


def test_dead_devices_take_a_tenth_of_the_rounds_if_a_timeout_exceeds_the_interval():
    read, failures = simulate(lambda device, _: device > 1, every_s=1, timeout_s=3, gateway_s=3, rounds=2000)
    assert len(missed(read[0], 2000)) < 220
    assert max(failures.values()) - min(failures.values()) <= 1, "they take turns"


@pytest.mark.parametrize("device", range(2, 7))
def test_a_device_that_is_switched_on_is_found_within_its_backoff(device):
    def is_silent(other, number):
        return other > 1 and not (other == device and number >= 300)

    read, failures = simulate(is_silent, every_s=5, timeout_s=3, gateway_s=1)
    assert (read[device][0] - 300) * 5 <= 40 and not missed(read[device])
    assert failures[device] < 300 / 5


def test_a_short_outage_has_a_short_backoff():
    read, _ = simulate(lambda device, number: device == 3 and 50 <= number < 54, every_s=5, timeout_s=3, gateway_s=1)
    assert len(missed(read[3])) <= 6


def test_a_repaired_bus_recovers_at_once_despite_dead_units():
    def is_silent(device, number):
        return device % 6 == 0 or 100 <= number < 600

    read, _ = simulate(is_silent, every_s=1, timeout_s=3, gateway_s=1, devices=30, rounds=700)
    recovered = {min(number for number in rounds if number >= 600) for rounds in read.values()}
    assert len(read) == 25 and max(recovered) - min(recovered) <= 1 and max(recovered) < 620


def test_devices_that_die_together_do_not_block_an_earlier_one():
    read, _ = simulate(lambda device, number: device and number >= 50, every_s=5, timeout_s=3, gateway_s=3)
    assert not missed(read[0])


def test_devices_that_die_together_cost_rounds_only_until_each_was_retried():
    read, _ = simulate(lambda device, number: device and number >= 50, every_s=1, timeout_s=0.5, gateway_s=1.5)
    assert len(missed(read[0])) <= 6 * 2


def test_a_device_with_its_own_line_is_tried_in_every_round():
    _, failures = simulate(lambda *_: True, every_s=5, timeout_s=3, gateway_s=0, devices=1)
    assert failures[0] == 400


def test_a_saturated_line_still_finds_a_recovered_device():
    read, _ = simulate(lambda device, number: not device and number < 100, every_s=0.1, timeout_s=0.5, gateway_s=0.1)
    assert read[0]
