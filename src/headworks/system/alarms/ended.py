"""The alarms that have ended without an acknowledgement. As in ISA-18.2, they stay listed until they get one."""

from collections.abc import Container

from headworks.core.alarms.episode_history import episode_shape
from headworks.core.alarms.episode_log import EpisodeLog
from headworks.model.alarms.episodes import Episode
from headworks.model.health.conditions import Kind
from headworks.system.alarms.shapes import AlertShape, urgency

ENDED_MAX = 1000  # in the list; the others follow as these are acknowledged


def ended_alarms(log: EpisodeLog, open_alerts: Container[str], *, of_all_nodes: bool) -> list[AlertShape]:
    """One entry for each alarm, most urgent first."""
    ended = [
        (episode, count)
        for episode, count in log.ended_unacknowledged()
        if episode.about not in open_alerts and (of_all_nodes or not episode.node)
    ]
    ended.sort(key=lambda entry: (entry[0].severity != "critical", -entry[0].raised_at))
    return sorted((ended_shape(*entry) for entry in ended[:ENDED_MAX]), key=urgency)


def ended_shape(episode: Episode, count: int) -> AlertShape:
    """The entry for an episode that stands for `count` of them."""
    shown = episode_shape(episode)
    return AlertShape(
        shown.about, shown.text, shown.since_at, episode.raised_at, False, 0, shown.taken_by, shown.taken_at,
        shown.note, severity=shown.severity, kind=Kind.RULE if shown.rule else Kind.DEVICE, node=shown.node,
        rule=shown.rule, key=shown.key, state="ended", labels=shown.labels, episode=shown.id, headline=shown.headline,
        occurrences=count, resolved_at=shown.resolved_at,
    )  # fmt: skip
