"""Episodes as the API represents them, and their ranking. Pure."""

from collections.abc import Iterable

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from headworks.model.alarms.episodes import Episode, EpisodeAction, EpisodeNote, Notified
from headworks.model.cluster.merged_response import with_node_suffix


class AlertSummary(Struct):
    """The subject of an alert, with its latest text."""

    about: str
    text: str
    severity: str
    rule: str
    key: str
    node: str


class AlertEpisode(AlertSummary):
    """One violation of a rule, or one occurrence of another alert. `resolved_at` is null while it lasts.

    The `outcome` of a violation is `recovered`, `superseded`, `retired`, `rule changed`, `off hours` or `unknown`,
    and that of another alert `resolved`. `reading` is the expression that has crossed `limit`, and `peak` its worst
    value. `taken_by`, `taken_at` and `note` describe the current acknowledgement. `actions` is only ever appended to,
    and `acknowledged_by` and `acknowledged_at` summarize it.
    """

    since_at: float
    resolved_at: float | None = None
    taken_by: str = ""
    note: str = ""
    silenced: bool = False
    id: str = ""
    headline: str = ""
    raised_at: float | None = None
    outcome: str = ""
    taken_at: float | None = None
    awaits_ack: bool = False
    topic: str = ""
    by: str = ""
    record_key: str | None = None
    field: str = ""
    reading: str = ""
    limit: float | None = None
    peak: float | None = None
    peak_at: float | None = None
    labels: dict[str, str] = {}
    notes: list[EpisodeNote] = []
    notified: list[Notified] = []
    actions: list[EpisodeAction] = []
    acknowledged_by: list[str] = []
    acknowledged_at: float | None = None


class AlertFrequency(AlertSummary):
    """The number of an alert's episodes, and their total duration within a period."""

    count: int = 0
    total_s: float = 0.0


def episode_shape(episode: Episode) -> AlertEpisode:
    """Convert a stored episode."""
    return msgspec.convert(replace(episode, text=_text(episode)), AlertEpisode, from_attributes=True)


def _text(episode: Episode) -> str:
    return with_node_suffix(episode.text, episode.node, "") if episode.node else episode.text


def rank(episodes: Iterable[Episode], since: float, until: float) -> list[AlertFrequency]:
    """The alerts of episodes that are ordered newest first, by frequency. The time within the period breaks ties.

    An open episode lasts until `until`, so that must not be in the future.
    """
    frequencies = dict[str, AlertFrequency]()
    for item in episodes:
        if (frequency := frequencies.get(item.about)) is None:
            frequency = AlertFrequency(item.about, _text(item), item.severity, item.rule, item.key, item.node)
            frequencies[item.about] = frequency
        frequency.count += 1
        frequency.total_s += max(0.0, min(item.resolved_at or until, until) - max(item.since_at, since))
    return sorted(frequencies.values(), key=lambda item: (-item.count, -item.total_s))
