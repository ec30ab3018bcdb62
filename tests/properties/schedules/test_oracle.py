"""A sample of the cron engine against a brute-force oracle. benchmarks/time_oracle.py runs the full sweep.

The two must agree under every policy, around clock transitions (± 36 h) and over whole years. The same sample must
catch every mutant engine. cronsim is a second oracle for the expressions that it supports.
"""

import random
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from itertools import takewhile
from zoneinfo import ZoneInfo, available_timezones

import pytest
from cronsim import CronSim, CronSimError

from headworks.schedules import cron_expression, cron_times
from support.sizes import size
from support.time_mutants import MUTANTS, forget, mutant
from support.time_oracle import DAY_S, EXPRESSIONS, HOUR_S, POLICIES, SECONDS, Engine, Walk, changes, differences, walk

ENGINE = Engine(cron_expression, cron_times)

# By 3 h, by half an hour, at midnight, by a whole day, by an odd number of seconds, for Ramadan, backwards, by 2 h
ODD_ONES = [
    ("Antarctica/Casey", 2020),
    ("Australia/Lord_Howe", 2026),
    ("America/Havana", 2026),
    ("Pacific/Apia", 2011),
    ("Africa/Monrovia", 1972),
    ("Africa/Casablanca", 2024),
    ("Europe/Dublin", 2026),
    ("Antarctica/Troll", 2026),
]


def around(zone: str, at: int, hours: int = 36, step: int = 0) -> Walk:
    return walk(zone, at - hours * HOUR_S, at + hours * HOUR_S, step or (30 if at % 60 else 60))


@lru_cache
def year(zone: str, number: int) -> Walk:
    start = int(datetime(number, 1, 1, tzinfo=UTC).timestamp())
    return walk(zone, start, start + 365 * DAY_S)


@pytest.mark.parametrize(("zone", "number"), ODD_ONES)
def test_schedules_match_the_oracle_around_unusual_zone_transitions(zone, number):
    transitions = changes(zone, number)
    assert transitions
    for at in transitions:
        assert list(differences(ENGINE, zone, around(zone, at), EXPRESSIONS[at // 60 % 3 :: 3])) == []
        assert list(differences(ENGINE, zone, around(zone, at, hours=2, step=1), SECONDS)) == []


def test_schedules_match_the_oracle_around_transitions_of_any_zone():
    chance, zones, seen = random.Random(7), sorted(available_timezones()), 0
    while seen < size("ZONE_TRANSITIONS", 50, gate=10):
        zone, number = chance.choice(zones), chance.randrange(1970, 2038)
        for at in changes(zone, number):
            assert list(differences(ENGINE, zone, around(zone, at), chance.sample(EXPRESSIONS, 32))) == []
            seen += 1


@pytest.mark.parametrize(("zone", "number"), [("Europe/London", 2026), ("America/St_Johns", 2007)])
def test_schedules_match_the_oracle_over_a_year(zone, number):
    for n, policy in enumerate(POLICIES):
        assert list(differences(ENGINE, zone, year(zone, number), EXPRESSIONS[n::24], [policy])) == []


@pytest.mark.parametrize("name", MUTANTS)
def test_the_sample_detects_an_injected_bug(name, tmp_path):
    engine = mutant(name, tmp_path)
    try:
        windows = [around("Europe/London", at) for at in changes("Europe/London", 2026)]
        detected = any(next(differences(engine, "Europe/London", window, EXPRESSIONS[:60]), None) for window in windows)
        rules = [text for text in EXPRESSIONS if any(sign in text for sign in "LW#") and "*" not in text[:3]]
        assert detected or next(
            differences(engine, "Europe/London", year("Europe/London", 2026), rules, [("cron", "cron")]), None
        )
    finally:
        forget(name)


def cronsim_reads(text: str) -> bool:
    try:
        CronSim(text, datetime(2026, 1, 1, tzinfo=UTC))
    except CronSimError:
        return False
    return True


# Excludes zones that shift by half an hour, where cronsim skips the 02:00 of `0 */2` by stepping in whole hours
@pytest.mark.parametrize("zone", ["UTC", "Europe/Berlin", "America/New_York"])
def test_schedules_match_cronsim_within_its_grammar(zone):
    texts = [text for text in EXPRESSIONS if cronsim_reads(text)]
    assert len(texts) > 100
    for text in texts:
        table = cron_expression.parse(text)
        for month in (3, 10):
            start = datetime(2026, month, 24 if month == 10 else 6, tzinfo=UTC)
            until = start + timedelta(days=24 if month == 3 else 9)
            reference = (at.timestamp() for at in CronSim(text, start.astimezone(ZoneInfo(zone))))
            reference = list(takewhile(until.timestamp().__ge__, reference))
            assert list(cron_times.instants(table, zone, start.timestamp(), until.timestamp())) == reference, text
