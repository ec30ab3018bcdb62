"""Creates the episode journal from the event journal, in which releases up to 0.4.0 kept the history of alerts.

Each alert becomes one episode. The journal is written under another name and then renamed, so its directory exists only
once the import is complete. The events stay unchanged.

Read next: `system/alarms/episode_journal.py`, which reads the result.
"""

import shutil
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from headworks.core.alarms.episode_log import EpisodeLog
from headworks.core.alarms.episode_recording import RESOLVED, episode_id, has_episodes
from headworks.errors import Unavailable
from headworks.foundation import files
from headworks.home import Layout
from headworks.model.alarms.episodes import Episode
from headworks.model.events import HistoryEvent
from headworks.native.files import replace_file
from headworks.nodes import identity
from headworks.streams.log.journal import Journal
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.record_batch import Record

EVENTS_MAX = 100_000  # the history of 0.4.0 covered this many of the newest events
KINDS = frozenset(
    f"{prefix}Alert{change}" for prefix in ("", "Quiet") for change in ("Raised", "Repeated", "Taken", "Solved")
)


def import_alert_history(home: Path, now: float) -> None:
    """Create the episode journal, which must not exist. Raises Unavailable if there are episodes to write."""
    journal = home / Layout.EPISODES
    events = list(_alert_events(home / Layout.EVENTS))
    if not events:
        with suppress(OSError):  # disk full: the next start searches again
            journal.mkdir(mode=0o700)
        return
    node = identity.load(home)
    log = EpisodeLog()
    episodes = [log.put(episode, now) for episode in episodes_of(events, node.name if node else "")]
    try:
        _write_journal(journal, episodes, now)
    except OSError as error:
        raise Unavailable(f"cannot import the history of alerts: {error}") from error


def _alert_events(directory: Path) -> Iterator[HistoryEvent]:
    if not directory.exists():
        return
    with JournalReader(directory) as reader:
        offset = max(reader.first_offset(), reader.next_offset() - EVENTS_MAX)
        while records := reader.read(offset):
            values = (record.value for record in records if record.value and b"Alert" in record.value)
            events = (msgspec.json.decode(value, type=HistoryEvent) for value in values)
            yield from (event for event in events if event.kind in KINDS)
            offset = records[-1].offset + 1


def episodes_of(events: Iterable[HistoryEvent], node: str = "") -> list[Episode]:
    """The episodes that the events of alerts describe. Both are ordered oldest first."""
    episodes = dict[str, Episode]()
    for event in events:
        data = event.data
        if not has_episodes(event.about) or data.get("summary"):
            continue
        since_at = data.get("since", event.at)
        id = episode_id(node, event.about, since_at)
        text = event.about if event.kind.endswith("Taken") else event.text
        episode = episodes.get(id) or Episode(id, event.about, int(event.at * 1000), text, "", since_at, event.at)
        episode = replace(
            episode,
            alert_since_at=since_at,
            severity=data.get("severity") or ("critical" if data.get("failed") else "warning"),
            silenced=episode.silenced or bool(data.get("silenced")),
            is_shared=bool(data.get("shared")),
        )
        if data.get("by") or event.kind.endswith("Taken"):
            taken_at = (episode.taken_at or event.at) if data.get("by") else None
            episode = replace(episode, taken_by=data.get("by", ""), taken_at=taken_at, note=data.get("note", ""))
        if event.kind.endswith("Solved"):
            episode = replace(episode, resolved_at=event.at, outcome=RESOLVED)
        episodes[id] = episode
    return sorted(episodes.values(), key=lambda episode: episode.since_at)


def _write_journal(directory: Path, episodes: list[Episode], now: float) -> None:
    partial = directory.with_suffix(".partial")
    if partial.exists():
        shutil.rmtree(partial)
    with Journal.open(partial) as journal:  # closing syncs it
        for episode in episodes:
            journal.append([Record(None, msgspec.json.encode(episode), timestamp_ms=int(now * 1000))], durable=False)
    replace_file(partial, directory)
    files.sync(directory.parent)
