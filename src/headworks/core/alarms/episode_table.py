"""The columns of the CSV export, for the console and `hw alert history`. Pure."""

from datetime import UTC, datetime

from headworks.core.alarms.episode_history import AlertEpisode

Cell = str | float | bool | None
COLUMNS = (
    "began", "ended", "seconds", "severity", "rule", "device", "labels", "text", "reading", "limit", "peak",
    "peak_time", "outcome", "silenced", "notified", "acknowledged_by", "acknowledged_time", "notes", "alert", "episode",
)  # fmt: skip
TIME_MAX = 1e11  # another node may report any time


def row_of(episode: AlertEpisode) -> list[Cell]:
    """Times are in UTC."""
    notes = [f"{action.by}: {action.note}" for action in episode.actions if action.note]
    notes += [f"{note.by}: {note.text}" for note in episode.notes]
    return [
        _time(episode.since_at),
        _time(episode.resolved_at),
        None if episode.resolved_at is None else round(episode.resolved_at - episode.since_at, 3),
        episode.severity,
        episode.rule,
        episode.key,
        ", ".join(f"{name}={value}" for name, value in episode.labels.items()),
        episode.headline or episode.text.removeprefix(f"rule {episode.rule}: "),
        episode.reading,
        episode.limit,
        episode.peak,
        _time(episode.peak_at),
        episode.outcome,
        episode.silenced,
        " | ".join(dict.fromkeys(item.destination for item in episode.notified if item.kind != "recovery")),
        " | ".join(episode.acknowledged_by),
        _time(episode.acknowledged_at),
        " | ".join(notes),
        episode.about,
        episode.id,
    ]


def _time(at: float | None) -> str | None:
    if at is None or not 0 <= at < TIME_MAX:
        return None
    return datetime.fromtimestamp(at, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
