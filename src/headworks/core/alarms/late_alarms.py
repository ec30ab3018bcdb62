"""Reports the alarms of an edge node that began and ended without reaching a server. Pure.

An episode stays `is_unreported` until a check-in has covered it, so an outage or a reboot cannot lose it. One that has
ended by then is sent as a condition with its true times, and the servers raise and resolve its alert as usual.

Used by `system/cluster/fleet/check_ins.py`.
"""

import zlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime, tzinfo
from math import inf

from msgspec.structs import replace

from headworks.core.alarms.episode_recording import EpisodeRecording
from headworks.model.alarms.alerts import SEVERITIES, Occurrence, Problem
from headworks.model.alarms.episodes import Episode
from headworks.model.cluster.fleet import LATE_ALARMS_MAX
from headworks.model.health.conditions import TEXT_CHARS_MAX, Condition, Kind

LATE_S = 20.0  # by which a connected node has checked in with a new alarm
HOLD_S = 20.0  # for which a late alarm stays in the check-ins, so that every server raises it
ONSET_S = 5.0  # from the start of a condition until its episode starts
PERIODS_MAX = 5  # in one text
OTHERS = "late-alarms:more"


class LateAlarms:
    """Call `conditions` before each check-in, and `checked_in` after each successful one. `save` stores the log."""

    def __init__(self, recording: EpisodeRecording, save: Callable[[], None]) -> None:
        self._recording, self._save = recording, save
        self._late = list[Episode]()
        self._held_since = dict[str, float]()  # by episode, on the monotonic clock
        self._covered = dict[str, float]()  # by alert: the serial of its latest violation in the last check-in
        self._covered_at = -inf

    def conditions(
        self, current: Iterable[Condition], zone: tzinfo, *, wall: float, steady: float, connected_s: float
    ) -> tuple[Condition, ...]:
        """One condition for each alarm. If it is also among the `current` ones, it adds to that condition."""
        self._record_reported(wall, steady - HOLD_S if connected_s >= HOLD_S else -inf)
        ended = (episode for episode in self._unreported() if episode.resolved_at is not None)
        self._late = [episode for episode in ended if abs(wall - episode.raised_at) >= LATE_S]
        by_alert = dict[str, list[Episode]]()
        for episode in sorted(self._late, key=_urgency):
            by_alert.setdefault(episode.about, []).append(episode)
        by_id, alarms = {condition.id: condition for condition in current}, list(by_alert.values())
        count = len(alarms) if len(alarms) <= LATE_ALARMS_MAX else LATE_ALARMS_MAX - 1
        conditions = [_condition(episodes, by_id, zone) for episodes in alarms[:count]]
        return (*conditions, _summary(alarms[count:], zone)) if alarms[count:] else tuple(conditions)

    def checked_in(self, current: Iterable[Condition | Problem], *, wall: float, steady: float) -> None:
        """Note the problems that the servers now know. `wall` is when they were collected."""
        self._held_since = {episode.id: self._held_since.get(episode.id, steady) for episode in self._late}
        self._covered = {
            item.id if isinstance(item, Condition) else item.about: item.occurrence.serial if item.occurrence else inf
            for item in current
        }
        self._covered_at = wall

    def _unreported(self) -> list[Episode]:
        log = self._recording.log
        return [log.episodes[id] for id in log.unreported]

    def _record_reported(self, wall: float, held_before: float) -> None:
        for episode in self._unreported():
            held_since = self._held_since.get(episode.id)
            if self._is_covered(episode) if held_since is None else held_since <= held_before:
                self._recording.record_report(episode, wall)
                self._save()

    def _is_covered(self, episode: Episode) -> bool:
        serial = self._covered.get(episode.about, -inf)
        return episode.since_at <= self._covered_at + ONSET_S if serial == inf else episode.serial <= serial


def _urgency(episode: Episode) -> tuple[int, float, str]:
    rank = SEVERITIES.index(episode.severity) if episode.severity in SEVERITIES else len(SEVERITIES)
    return rank, episode.since_at, episode.id


def _condition(episodes: Sequence[Episode], current: Mapping[str, Condition], zone: tzinfo) -> Condition:
    latest = max(episodes, key=lambda episode: episode.serial)
    if (condition := current.get(latest.about)) is not None:
        text = _with_periods(condition.text, "earlier, while the node was offline,", episodes, zone)
        return replace(condition, text=text, items=condition.items + _items(latest))
    return Condition(
        latest.about,
        _with_periods(latest.text, "reported late, it has ended and lasted", episodes, zone),
        final=True,
        kind=Kind.RULE if latest.rule else Kind.DEVICE,
        severity=latest.severity,
        labels=latest.labels,
        occurrence=Occurrence(latest.serial, latest.raised_at) if latest.topic else None,
        items=_items(latest),
        period=_period(episodes),
    )


def _items(latest: Episode) -> tuple[int, ...]:
    """An alert that is still open on the servers is sent again. A rule's occurrence already causes that."""
    return () if latest.topic else (zlib.crc32(latest.id.encode()),)


def _summary(alarms: Sequence[Sequence[Episode]], zone: tzinfo) -> Condition:
    period = _period([episode for episodes in alarms for episode in episodes])
    names = ", ".join(episodes[0].about for episodes in alarms)
    text = f"{len(alarms)} further alarms began and ended offline {_period_text(*period, zone)}: {names}"
    return Condition(
        OTHERS,
        text[: TEXT_CHARS_MAX * 3 // 4],
        "list them with `hw alert history`",
        final=True,
        kind=Kind.NODE,
        severity=alarms[0][0].severity,
        period=period,
    )


def _period(episodes: Sequence[Episode]) -> tuple[float, float]:
    return min(item.since_at for item in episodes), max(item.resolved_at or item.since_at for item in episodes)


def _with_periods(text: str, lead: str, episodes: Sequence[Episode], zone: tzinfo) -> str:
    periods = [_period_text(*_period([episode]), zone) for episode in episodes[:PERIODS_MAX]]
    if others := episodes[PERIODS_MAX:]:
        periods.append(f"{len(others)} more times {_period_text(*_period(others), zone)}")
    return f"{text[: TEXT_CHARS_MAX // 3]}; {lead} {', '.join(periods)}"


def _period_text(start: float, end: float, zone: tzinfo) -> str:
    first, last = (datetime.fromtimestamp(max(0.0, at), zone) for at in (start, end))
    until = f"{last:%H:%M:%S}" if last.date() == first.date() else f"{last:%Y-%m-%d %H:%M:%S}"
    return f"from {first:%Y-%m-%d %H:%M:%S} to {until} {last:%Z}"
