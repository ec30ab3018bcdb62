"""A rule with a `calendar`, in simulated time."""

import json
import time
from datetime import datetime
from random import Random
from zoneinfo import ZoneInfo

import pytest

from headworks.config import ConfigError, load
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.streams.log.record_batch import Record

BERLIN = ZoneInfo("Europe/Berlin")
DAYTIME = '{days: Mo-Fr, except: holidays, start: "07:00", stop: "18:00"}'
CONFIG = """
platform: plant
zone: Europe/Berlin
calendars:
  holidays: [2026-03-31]
topics: {readings: {}}
alerts:
  rules:
    hot: {topic: readings, SETTINGS}
"""


def at(text):
    """A time in March 2026. The 27th is the Friday before the clocks change."""
    return datetime.strptime(f"2026-03-{text}", "%Y-%m-%d %H:%M").replace(tzinfo=BERLIN).timestamp()


class Plant:
    def __init__(self, tmp_path, monkeypatch, settings):
        (tmp_path / "platform.yaml").write_text(CONFIG.replace("SETTINGS", settings))
        self.spec = load(tmp_path).spec.units["main/alert-hot"].stage.rule
        self.now, self.transitions = at("27 00:00"), []
        monkeypatch.setattr(time, "time", lambda: self.now)
        self.rule = AlertRule(self.spec, "readings")

    def send(self, key="oven", when=None, **fields):
        record = Record(key.encode(), json.dumps(fields).encode(), (), round(1000 * (when or self.now)))
        self.note(self.rule.apply("readings", 0, [record]).records)

    def run_until(self, end, step_s=60):
        while self.now < end:
            self.now += step_s
            self.rule.timers.now += step_s
            self.note(self.rule.check_timers(self.rule.timers.now, self.rule.timers.heard_s))
            self.rule.store.commit()

    def note(self, records):
        moment = datetime.fromtimestamp(self.now, BERLIN)
        self.transitions += [f"{moment:%d %H:%M} {json.loads(record.value)['state']}" for record in records]

    def episodes(self):
        return [(item.since_at, item.resolved_at, item.outcome, item.peak) for item in self.rule.unreported.oldest()]


@pytest.fixture
def plant(tmp_path, monkeypatch):
    return lambda settings: Plant(tmp_path, monkeypatch, settings)


def test_a_steady_value_is_an_alarm_on_each_working_day(plant):
    here = plant(f"when: c > 90, for: 10m, calendar: {DAYTIME}")
    here.send(c=99)
    here.run_until(at("27 03:00"))
    here.send(c=95)
    here.run_until(at("28 12:00"))
    assert here.rule.alarms.is_off_hours and not here.rule.alarms.listed
    here.run_until(at("31 23:00"))
    assert here.transitions == ["27 07:10 firing", "27 18:00 resolved", "30 07:10 firing", "30 18:00 resolved"]
    assert here.episodes() == [(at(f"{day} 07:00"), at(f"{day} 18:00"), "off hours", 95) for day in (27, 30)]


def test_an_alarm_that_only_hysteresis_holds_does_not_return(plant):
    here = plant(f"when: c > 90, until: c < 80, calendar: {DAYTIME}")
    here.run_until(at("27 12:00"))
    here.send(c=95)
    here.send(c=85)
    here.run_until(at("30 12:00"))
    assert here.transitions == ["27 12:00 firing", "27 18:00 resolved"]


def test_a_delayed_record_does_not_reopen_the_hours(plant):
    here = plant(f"when: c > 90, calendar: {DAYTIME}")
    here.run_until(at("27 17:00"))
    here.send(c=95)
    here.run_until(at("27 18:01"))
    here.send(when=at("27 17:58"), c=96)
    here.run_until(at("27 19:00"))
    assert here.transitions == ["27 17:00 firing", "27 18:00 resolved"]


def test_silence_counts_only_within_the_hours(plant):
    here = plant(f"silent_for: 30m, calendar: {DAYTIME}")
    here.send(c=1)
    here.run_until(at("27 23:00"))
    assert here.transitions == ["27 07:30 firing", "27 18:00 resolved"]


@pytest.mark.parametrize("is_backlog", [False, True])
@pytest.mark.parametrize("seed", range(3))
def test_episodes_are_the_overlap_of_violations_and_hours(plant, seed, is_backlog):
    """Nights and weekends overlap. The oracle looks at each half hour by itself."""
    here, random = plant('when: c > 90, for: 40m, calendar: [{start: "20:00", stop: "06:00"}, Sa-Su]'), Random(seed)
    start, steps = here.now, 240
    values = {step: random.choice([50, 95]) for step in random.sample(range(steps), 14)} | {steps: 50}
    expected, value, began = [], 50, None
    for step in range(steps + 1):
        moment, value = datetime.fromtimestamp(now := start + 1800 * step, BERLIN), values.get(step, value)
        if value > 90 and (moment.weekday() >= 5 or not 6 <= moment.hour < 20):
            began = began or now
        elif began:
            expected, began = expected + [(began, now)] * (now - began > 2400), None
    here.now += is_backlog * 1800 * steps
    for step, value in sorted(values.items()):
        here.run_until(start + 1800 * step, step_s=300)
        here.send(when=start + 1800 * step, c=value)
    assert expected and [episode[:2] for episode in here.episodes()] == expected


def test_hours_need_an_end(plant):
    with pytest.raises(ConfigError) as refusal:
        plant('when: c > 90, calendar: {start: "07:00"}')
    assert refusal.value.errors[0].message == "`calendar` needs `start` and `stop`"
