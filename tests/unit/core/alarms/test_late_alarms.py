"""An edge node reports the alarms that ended offline once, with their true times."""

from datetime import UTC

import msgspec

from headworks.core.alarms.alerts import Findings, Memory, event_data, judge, resolved_text
from headworks.core.alarms.episode_log import EpisodeLog
from headworks.core.alarms.episode_recording import EpisodeRecording, RuleSource
from headworks.core.alarms.late_alarms import HOLD_S, LATE_S, OTHERS, LateAlarms
from headworks.model.alarms.alerts import Alert, Occurrence, Problem
from headworks.model.alarms.rules import RuleSpec, Violation
from headworks.model.cluster.fleet import LATE_ALARMS_MAX, CheckIn
from headworks.model.health.conditions import Condition, Kind
from headworks.model.specs import AlertSettings
from headworks.model.state import Now


class Station:
    def __init__(self, episodes=(), *, is_edge=True):
        self.recording = EpisodeRecording(EpisodeLog(episodes))
        self.recording.is_edge = is_edge
        self.late = LateAlarms(self.recording, lambda: None)

    def violate(self, since, until=None, key="tank", severity="critical", **alert_fields):
        about, occurrence = f"rule:high:{key}", Occurrence(int(since), since)
        fields = {"id": f"{key}{since}", "key": key, "serial": int(since), "text": f"{key} is high", "since_at": since}
        fields |= {"raised_at": since, "resolved_at": until, "outcome": "resolved" if until else ""}
        source = RuleSource(RuleSpec("high", severity=severity), "buffer")
        self.recording.record_violation(source, msgspec.convert(fields, Violation), {"line": "2"}, since)
        problem = Problem(about, "high", kind=Kind.RULE, severity=severity, occurrence=occurrence)
        self.recording.observe({about: Alert(problem, since, since, since, **alert_fields)}, (), (), since)
        return Condition(about, f"rule high: {key} is high", occurrence=occurrence)

    def alert(self, about, kind, since, until):
        self.recording.observe({about: Alert(Problem(about, "failed", kind=kind), since, since, since)}, (), (), since)
        self.recording.observe({}, (), (), until)

    def check_in(self, at, *current, is_delivered=True, connected_s=3600):
        late = self.late.conditions(current, UTC, wall=at, steady=at, connected_s=connected_s)
        if is_delivered:
            self.late.checked_in(current, wall=at, steady=at)
        return msgspec.json.decode(msgspec.json.encode(CheckIn(at, "", 0, late_alarms=late)), type=CheckIn).late_alarms


def test_an_alarm_that_ended_offline_survives_failed_check_ins_and_a_reboot():
    station = Station()
    station.violate(60, 90)
    station.check_in(200, is_delivered=False)
    station.check_in(300, is_delivered=False)
    station = Station(station.recording.log.episodes.values())
    (late,) = station.check_in(600, connected_s=1)
    assert (late.id, late.severity, late.labels, late.period) == ("rule:high:tank", "critical", {"line": "2"}, (60, 90))
    assert late.text.endswith("lasted from 1970-01-01 00:01:00 to 00:01:30 UTC")
    assert station.check_in(601) == station.check_in(900, connected_s=1) == (late,), "until it is steadily connected"
    assert not station.check_in(900 + HOLD_S)
    assert not Station(station.recording.log.episodes.values()).check_in(2000)


def test_an_alarm_that_a_check_in_has_covered_is_not_repeated_but_its_next_violation_is():
    station = Station()
    assert not station.check_in(61, station.violate(60))
    station.violate(60, 90)
    station.violate(200, 230)  # after the link was lost
    assert [late.period for late in station.check_in(600)] == [(200, 230)]


def test_a_device_alert_is_covered_by_an_earlier_check_in_but_its_next_failure_is_not():
    station, about = Station(), "device:field/pumps:p1"
    station.check_in(59, Condition(about, "failed"))
    station.alert(about, Kind.DEVICE, 60, 90)
    station.alert(about, Kind.DEVICE, 200, 230)
    (late,) = station.check_in(600)
    assert late.period == (200, 230) and late.items


def test_earlier_violations_are_added_to_an_alarm_that_still_holds():
    station = Station()
    station.violate(60, 90)
    station.violate(120, 150)
    current = station.violate(300)
    (late,) = station.check_in(600, current)
    assert "00:01:00 to 00:01:30" in late.text and "00:02:00 to 00:02:30" in late.text
    assert late.period is None and late.occurrence == Occurrence(300, 300)
    station.violate(300, 610)
    assert not station.check_in(600 + HOLD_S)


def test_only_unsilenced_alarms_of_edge_nodes_are_reported_and_not_too_early():
    server, station = Station(is_edge=False), Station()
    server.violate(60, 90)
    station.violate(60, 90, is_silenced=True)
    station.alert("field/uplink", Kind.FAULT, 60, 90)
    assert not server.check_in(600) and not station.check_in(600)
    station.violate(700, 701)
    assert not station.check_in(702) and station.check_in(700 + LATE_S)


def test_the_least_severe_alarms_of_a_flood_are_counted():
    station = Station()
    for number in range(50):
        station.violate(60 + number, 200, f"tank-{number}", "critical" if number == 49 else "info")
    late = station.check_in(600)
    assert (len(late), late[0].id, late[-1].id) == (LATE_ALARMS_MAX, "rule:high:tank-49", OTHERS)
    assert late[-1].text.startswith("31 further alarms")
    assert not station.check_in(600 + HOLD_S)


def test_a_server_raises_a_late_alarm_at_once_with_its_true_times():
    findings, settings = Findings([Problem("rule:high:tank@north", "high", period=(60, 90))], {}), AlertSettings()
    (alert,) = judge({}, findings, Memory(), settings, Now(wall=600, steady=1)).raised
    assert event_data(alert).items() >= {"since": 60, "until": 90}.items()
    assert resolved_text(alert, "resolved", 700) == "resolved (alert lasted 30 s)"


def test_a_device_that_fails_again_replaces_its_late_alarm_even_if_that_is_acknowledged():
    about, settings = "device:field/plc:oven@north", AlertSettings()
    ended = Problem(about, "reported late, it has ended", items=(7,), period=(60, 90))
    current = Problem(about, "is disconnected")
    alert = Alert(ended, 60, 600, 600, taken_by="ada", taken_at=605)
    now = Now(wall=600 + settings.after_s, steady=1)
    assert judge({about: alert}, Findings([ended], {}), Memory(), settings, now) is None
    assert judge({about: alert}, Findings([current], {}), Memory(), settings, now).repeated == (current,)
    assert not alert.is_acknowledged(current)
