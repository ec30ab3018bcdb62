"""Reconstructs past alerts from their events, and ranks the most frequent ones. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct

from headworks.model.alert_rules import others_id, split_alarm_id
from headworks.model.events import HistoryEvent
from headworks.names import split_node

EPISODE_EVENTS = frozenset(
    f"{prefix}Alert{change}" for prefix in ("", "Quiet") for change in ("Raised", "Repeated", "Taken", "Solved")
)
RANKED_MAX = 20


class AlertSummary(Struct):
    """The subject of an alert, with its latest text."""

    about: str
    text: str
    severity: str
    rule: str
    key: str
    node: str


class AlertEpisode(AlertSummary):
    """One occurrence of an alert. `resolved_at` is null while it is open."""

    since_at: float
    resolved_at: float | None = None
    taken_by: str = ""
    note: str = ""
    silenced: bool = False


class AlertFrequency(AlertSummary):
    """The number of an alert's episodes, and their total duration."""

    count: int = 0
    total_s: float = 0.0


def episodes_of(events: Iterable[HistoryEvent]) -> list[AlertEpisode]:
    """Combine events, oldest first, into episodes, newest first. Any event of an episode reveals its beginning."""
    episodes = dict[tuple[str, float], AlertEpisode]()
    for event in events:
        data, (rule, key) = event.data, split_alarm_id(event.about)
        if event.about == others_id(rule):
            continue
        since_at = data.get("since", event.at)
        if (episode := episodes.get((event.about, since_at))) is None:
            text = event.about if event.kind.endswith("Taken") else event.text
            episode = AlertEpisode(event.about, text, "", rule, key, split_node(event.about)[1], since_at)
            episodes[event.about, since_at] = episode
        episode.severity = data.get("severity") or ("critical" if data.get("failed") else "warning")
        episode.silenced |= bool(data.get("silenced"))
        if data.get("by") or event.kind.endswith("Taken"):
            episode.taken_by, episode.note = data.get("by", ""), data.get("note", "")
        if event.kind.endswith("Solved"):
            episode.resolved_at = event.at
    return sorted(episodes.values(), key=lambda episode: -episode.since_at)


def rank(episodes: Iterable[AlertEpisode], now: float) -> list[AlertFrequency]:
    """The most frequent alerts among episodes that are ordered newest first."""
    frequencies = dict[str, AlertFrequency]()
    for item in episodes:
        first = AlertFrequency(item.about, item.text, item.severity, item.rule, item.key, item.node)
        frequency = frequencies.setdefault(item.about, first)
        frequency.count += 1
        frequency.total_s += max(0.0, (item.resolved_at or now) - item.since_at)
    return most_frequent(frequencies.values())


def most_frequent(frequencies: Iterable[AlertFrequency]) -> list[AlertFrequency]:
    """The top of the ranking. The duration breaks ties."""
    return sorted(frequencies, key=lambda item: (-item.count, -item.total_s))[:RANKED_MAX]
