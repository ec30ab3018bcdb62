"""An acknowledgement covers the episode that was seen and earlier ones, and its record is only appended to."""

import msgspec
import pytest
from msgspec.structs import replace

from headworks.core.alarms import alert_exchange
from headworks.core.alarms.acknowledgements import Coverage, coverage, has_recurred
from headworks.core.alarms.episode_history import episode_shape
from headworks.core.alarms.episode_log import EpisodeLog
from headworks.core.alarms.episode_recording import EpisodeRecording
from headworks.core.alarms.episode_table import COLUMNS, row_of
from headworks.core.turn import step
from headworks.model.alarms.alerts import Alert, AlertAcknowledged, AlertsSeen, Occurrence, Problem
from headworks.model.alarms.controls import Silence, SilenceIndex
from headworks.model.alarms.episodes import ACTIONS_MAX, Episode, EpisodeAction
from headworks.model.state import Now, State

HOT = "rule:hot:p"


def episode(serial: int, **fields) -> Episode:
    """The IDs sort against the serials."""
    ended = Episode(f"e{9 - serial}", HOT, serial, "hot", "info", serial, serial, serial + 0.5, needs_ack=True)
    return replace(ended, **{"alert_since_at": serial, **fields})


def alarm(serial: int, about: str = HOT) -> Alert:
    problem = Problem(about, "hot", kind="rule", shared="@" in about, occurrence=Occurrence(serial, serial))
    return Alert(problem, serial, serial, serial)


def folded(state: State, at: float, *events) -> State:
    return step(state, list(events), Now(at, at)).state


def with_alert(alert: Alert) -> State:
    return folded(State(), alert.raised_at, AlertsSeen((alert,)))


FIRST, SECOND, THIRD, LIVE = episode(1), episode(2), episode(3), episode(4, resolved_at=None)


@pytest.fixture
def log() -> EpisodeLog:
    return EpisodeLog([FIRST, SECOND, THIRD, LIVE])


def test_an_ended_episode_covers_earlier_ones_but_not_the_open_alert(log):
    assert coverage(log, HOT, alarm(4), SECOND.id) == Coverage(None, SECOND, (FIRST,))
    assert has_recurred(log, SECOND)
    assert not has_recurred(log, LIVE)
    log.acknowledge(LIVE, "ann", "", 5.0)
    assert not has_recurred(log, SECOND)


@pytest.mark.parametrize("seen", [LIVE.id, ""])
def test_the_current_episode_covers_the_open_alert(log, seen):
    assert coverage(log, HOT, alarm(4), seen) == Coverage(alarm(4), LIVE, (FIRST, SECOND, THIRD))


def test_a_violation_that_the_alert_has_not_reported_yet_is_left_out(log):
    assert coverage(log, HOT, alarm(2)) == Coverage(alarm(2), SECOND, (FIRST,))
    assert coverage(log, HOT, alarm(2), LIVE.id) == Coverage()


def test_without_an_open_alert_a_name_covers_the_ended_episodes(log):
    assert coverage(log, HOT, None) == Coverage(None, THIRD, (FIRST, SECOND))
    assert coverage(log, "rule:hot:other", None) == Coverage()


def test_an_alert_whose_episode_is_unknown_is_covered_only_by_its_name(log):
    assert coverage(log, HOT, alarm(5)) == Coverage(alarm(5))
    assert coverage(log, HOT, alarm(5), "unknown") == Coverage()
    assert coverage(log, "rule:hot:other", alarm(1, "rule:hot:other"), FIRST.id) == Coverage()


def test_the_first_person_stays_and_an_outdated_request_changes_nothing():
    state = folded(with_alert(alarm(2)), 3, AlertAcknowledged(HOT, "cat", episode=1))
    assert not state.alerts[HOT].taken_by
    state = folded(state, 4, AlertAcknowledged(HOT, "ann", episode=2), AlertAcknowledged(HOT, "bob", episode=2))
    state = folded(state, 5, AlertAcknowledged(HOT, "cat", released=True, episode=1))
    assert state.alerts[HOT].taken_by == "ann"
    assert not folded(state, 6, AlertAcknowledged(HOT, "cat", released=True, episode=2)).alerts[HOT].taken_by


@pytest.mark.parametrize(("current", "is_accepted"), [(1, True), (2, False)])
def test_an_offline_node_accepts_an_acknowledgement_only_for_the_same_episode(current, is_accepted):
    copy = f"{HOT}@box"
    server = folded(with_alert(alarm(1, copy)), 100, AlertAcknowledged(copy, "ann", episode=1))
    offer = alert_exchange.offer(server, "a")
    accepted = alert_exchange.accepted_acknowledgements(with_alert(alarm(current)).alerts, offer, "box", "a")
    assert bool(list(accepted)) == is_accepted
    assert bool(server.alerts[copy].recurred(alarm(current, copy).problem, 101).taken_by) == is_accepted


def test_the_record_outlasts_a_withdrawal_a_silence_and_a_merge(log):
    taken = log.acknowledge(LIVE, "ann", "valve", 5.0)
    elsewhere = replace(taken, recorded_actions=(EpisodeAction(6.0, "bob", "acknowledged"),))
    recording, silence = EpisodeRecording(log), Silence("s", "p", 7.0, 99.0, "cat", "repair")
    ended = SilenceIndex([replace(silence, ended_at=8.0, ended_by="dan")])
    log.put(replace(taken, silenced=True), 7.0)
    for _ in range(2):
        recording.record_silences([replace(alarm(4), is_silenced=True)], SilenceIndex([silence]), ended, 7.0)
    recording.record_silences([replace(alarm(4), resumed_at=8.0)], SilenceIndex([]), ended, 8.0)
    merged = log.acknowledge(log.episodes[LIVE.id], "", "", 8.0).merged(elsewhere)
    stored = msgspec.json.decode(msgspec.json.encode(merged), type=Episode)
    assert [(action.by, action.kind) for action in stored.actions] == [
        ("ann", "acknowledged"), ("bob", "acknowledged"), ("cat", "silenced"), ("dan", "unsilenced"),
    ]  # fmt: skip
    row = dict(zip(COLUMNS, row_of(episode_shape(stored)), strict=True))
    assert (row["acknowledged_by"], row["acknowledged_time"]) == ("ann | bob", "1970-01-01T00:00:05.000Z")
    assert row["notes"] == "ann: valve | cat: repair"
    assert stored.awaits_ack


def test_a_full_record_keeps_its_oldest_actions(log):
    for at in range(1, ACTIONS_MAX + 5):
        log.acknowledge(log.episodes[LIVE.id], f"user {at}", "", at)
    assert log.episodes[LIVE.id].acknowledged_by == [f"user {at}" for at in range(1, ACTIONS_MAX + 1)]
