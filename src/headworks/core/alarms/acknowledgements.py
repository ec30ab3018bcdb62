"""Decides what an acknowledgement covers: the episode that the operator saw and earlier ones, never a later one. Pure.

The current episode of an open alert is acknowledged through that alert, and follows it (`episode_recording.py`).
"""

from typing import NamedTuple

from headworks.core.alarms.episode_log import EpisodeLog
from headworks.model.alarms.alerts import Alert
from headworks.model.alarms.episodes import Episode


class Coverage(NamedTuple):
    """The open alert if it is covered, the episode that was seen, and the other ended ones to be acknowledged."""

    alert: Alert | None = None
    episode: Episode | None = None
    earlier: tuple[Episode, ...] = ()


def coverage(log: EpisodeLog, about: str, alert: Alert | None, episode_id: str = "") -> Coverage:
    """Without an episode's ID, it covers the open alert, or else the ended episodes that await an acknowledgement."""
    current = next(iter(log.run_of(alert)), None) if alert is not None else None
    ended = [episode for episode in log.awaiting(about) if episode.resolved_at is not None]
    ended.sort(key=lambda episode: episode.serial)
    if episode_id:
        seen = log.episodes.get(episode_id)
        if seen is None or seen.about != about:
            return Coverage()
    elif alert is not None:
        seen = current
    else:
        seen = ended[-1] if ended else None
    if seen is None:
        return Coverage(alert)
    earlier = tuple(episode for episode in ended if episode.serial < seen.serial)
    if seen is current:
        return Coverage(alert, seen, earlier)
    if seen.resolved_at is None:  # its alert is not raised yet, or is on another node
        return Coverage()
    return Coverage(None, seen, earlier)


def has_recurred(log: EpisodeLog, episode: Episode) -> bool:
    """Whether a later episode of the same alert is not acknowledged."""
    latest = log.latest(episode.about)
    return latest is not None and latest.serial > episode.serial and not latest.taken_by
