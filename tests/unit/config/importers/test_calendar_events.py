"""Imported `cron` triggers fire at the same times as their calendar events, with systemd as the oracle."""

import os
import random
import re
import shutil
import subprocess
from datetime import UTC, datetime

import pytest

from headworks.config.importers.calendar_events import cron_trigger
from headworks.schedules.cron_expression import parse
from headworks.schedules.cron_times import next_instant

START = datetime(2026, 1, 15, tzinfo=UTC)
TIMES = 8
EVENTS = """\
minutely; hourly; daily; weekly; monthly; quarterly; semiannually; yearly; weekly Pacific/Auckland; daily UTC
Thu,Fri 2027-*-1,5 11:12:13; Mon..Thu,Sat,Sun *-*-* 00:00:00; Mon,Sun 27-*-* 2,1:23; Wed *-1; Wed..Wed,Wed *-1
Wed, 17:48; Wed..Sat,Tue 27-10-15 1:2:3; *-*-7 0:0:0; 10-15; monday *-12-* 17:00; Mon,Fri *-*-3,1,2 *:30:45
12,14,13,12:20,10,30; 12..14:10,20,30; mon,fri *-1/2-1,3 *:30:45; 03-05 08:05:40; 08:05:40; 05:40
Sat,Sun 12-05 08:05:40; Sat,Sun 08:05:40; 2027-03-05 05:40; 2027-02..04-05; *:2/3; *-02~03; Mon *-05~07/1
*-*~1..3; *-*~5/2; *-*~3,1; *:0/15; Mon..Fri 02:30; *-*-* 4/6:30; *-*-1..7 18:00; Sun *-*-1..7 18:00
Mon-Fri 9:00; *:*:0/20; 0..23/6:00; 2027-03-28 02:30 Europe/London; *-* 3:00
"""
needs_systemd = pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd-analyze")


def ours(event: str) -> list[int]:
    """The first fire times of our trigger."""
    trigger = cron_trigger(event)
    fields = trigger["cron"].split()
    if days := trigger.get("days"):
        fields[4 if len(fields) == 5 else 5] = days
    table = parse(" ".join(fields), days="and")
    instants: list[int] = []
    at: float | None = START.timestamp()
    while len(instants) < TIMES and (at := next_instant(table, trigger.get("zone", "UTC"), at or 0)) is not None:
        instants.append(int(at))
    return instants


def systemds(events: list[str]) -> dict[str, list[int]]:
    """The first fire times that systemd computes for each event that it accepts."""
    command = ["systemd-analyze", "calendar", f"--iterations={TIMES}", f"--base-time={START:%Y-%m-%d %H:%M:%S} UTC"]
    environment = {**os.environ, "TZ": "UTC", "LC_ALL": "C"}
    done = subprocess.run([*command, *events], capture_output=True, text=True, env=environment, check=False)
    refused = set(re.findall(r"specification '(.+)':", done.stderr))
    texts = re.split(r"^ *(?:Original|Normalized) form: ", done.stdout, flags=re.MULTILINE)
    times = [re.findall(r"(?:elapse|#\d+): \w+ ([\d-]+ [\d:]+) UTC", part) for part in texts if "elapse:" in part]
    seconds = [
        [int(datetime.fromisoformat(f"{timestamp}+00:00").timestamp()) for timestamp in event_times]
        for event_times in times
    ]
    return dict(zip([event for event in events if event not in refused], seconds, strict=True))


def compare(events: list[str], refused_max: int = 0) -> None:
    expected = systemds(events)
    assert len(events) - len(expected) <= refused_max
    assert {event: ours(event) for event in expected} == expected


@needs_systemd
def test_events_from_the_manual_match_systemd() -> None:
    compare([event.strip() for line in EVENTS.splitlines() for event in line.split(";")])


@needs_systemd
def test_events_generated_at_random_match_systemd() -> None:
    chance = random.Random(7)

    def part(low: int, high: int) -> str:
        first = chance.randint(low, high - 1)
        last = chance.randint(first + 1, high)
        step = chance.randint(1, max(1, min(9, high - first)))
        return chance.choice(["*", f"{first}", f"{first},{last}", f"{first}..{last}", f"{first}/{step}"])

    def event() -> str:
        days = chance.choice(["", "", "Mon ", "Tue..Thu,Sun ", "sat,wed "])
        date = f"*-{part(1, 12)}{chance.choice('--~')}{part(1, 28)} ".replace("~* ", "~1 ")
        return f"{days}{chance.choice(['', date])}{part(0, 23)}:{part(0, 59)}{chance.choice(['', f':{part(0, 59)}'])}"

    compare(list(dict.fromkeys(event() for _ in range(300))), refused_max=30)


@pytest.mark.parametrize(
    "text", ["5", "*", "noon", "Mon", "2027", "1:2:3:4", "10:00:00.5", "10:00 Nowhere/Land", "a:b"]
)
def test_invalid_calendar_events_are_refused(text: str) -> None:
    if text == "Mon":
        assert cron_trigger(text) == {"cron": "0 0 * * Mon"}
        return
    with pytest.raises(ValueError, match="`"):
        cron_trigger(text)
