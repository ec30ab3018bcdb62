"""The episodes that a node knows, with their indexes and their limit. Pure.

Read next: `episode_recording.py`, which fills it; `system/alarms/episode_journal.py`, which stores it.
"""

from bisect import insort
from collections.abc import Iterable, Iterator
from itertools import takewhile

from msgspec.structs import replace

from headworks.errors import Refused
from headworks.model.alarms.alerts import Alert
from headworks.model.alarms.episodes import NOTES_MAX, Episode, EpisodeAction, EpisodeNote, LogMarks, united

EPISODES_MAX = 50_000
PRUNED_FRACTION = 0.1
CHATTER_FRACTION = 0.02  # of the limit: the episodes of one alert that are as safe as those of others


class EpisodeLog:
    """`episodes` is ordered by revision. `unsaved` has the IDs of the changes that are not stored yet."""

    def __init__(self, stored: Iterable[Episode] = (), marks: LogMarks | None = None) -> None:
        self.marks = marks or LogMarks()
        self.episodes = dict[str, Episode]()
        self.unsaved = set[str]()
        self.open = set[str]()
        self.unreported = set[str]()  # of this node
        self._awaiting = dict[str, set[str]]()  # by alert
        self._by_alert = dict[str, list[tuple[int, str]]]()
        for episode in sorted(stored, key=lambda episode: episode.revision):
            self._index(episode)
            self.marks.revision = max(self.marks.revision, episode.revision)

    def put(self, episode: Episode, now: float) -> Episode:
        """Add or replace an episode. Revisions follow the clock, so that they also grow after a restore."""
        if episode != self.episodes.get(episode.id):
            self.marks.revision = max(self.marks.revision + 1, int(now * 1000))
            episode = replace(episode, revision=self.marks.revision)
            self._index(episode)
            self.unsaved.add(episode.id)
        return episode

    def _index(self, episode: Episode) -> None:
        id, old = episode.id, self.episodes.pop(episode.id, None)
        self.episodes[id] = episode
        if old is None or (old.about, old.serial) != (episode.about, episode.serial):
            insort(self._by_alert.setdefault(episode.about, []), (episode.serial, id))
            if old is not None:
                self._by_alert[old.about].remove((old.serial, id))
        if old is not None and old.awaits_ack:
            self._awaiting[old.about].remove(id)
        if episode.awaits_ack:
            self._awaiting.setdefault(episode.about, set()).add(id)
        if episode.resolved_at is None:
            self.open.add(id)
        else:
            self.open.discard(id)
        if episode.is_unreported and not episode.node:
            self.unreported.add(id)
        else:
            self.unreported.discard(id)

    def of(self, about: str) -> Iterator[Episode]:
        """The episodes with the ID of an alert, newest first."""
        return (self.episodes[id] for _, id in reversed(self._by_alert.get(about, ())))

    def latest(self, about: str) -> Episode | None:
        """The newest episode with the ID of an alert."""
        return next(self.of(about), None)

    def run_until(self, about: str, serial: int) -> list[Episode]:
        """An episode and the earlier ones of the same alert, newest first. Empty until an alert covers it."""
        earlier = (episode for episode in self.of(about) if episode.serial <= serial)
        last = next(earlier, None)
        if last is None or last.serial != serial or not last.alert_since_at:
            return []
        return [last, *takewhile(lambda episode: episode.alert_since_at == last.alert_since_at, earlier)]

    def run_of(self, alert: Alert) -> list[Episode]:
        """The episodes of an open alert, beginning with the current one. Empty until that is known."""
        about = alert.problem.about
        if (occurrence := alert.problem.occurrence) is not None:
            return self.run_until(about, occurrence.serial)
        latest = self.latest(about)
        return [latest] if latest is not None and latest.resolved_at is None else []

    def awaiting(self, about: str) -> list[Episode]:
        """The episodes that still need an acknowledgement."""
        return [self.episodes[id] for id in sorted(self._awaiting.get(about, ()))]

    def ended_unacknowledged(self) -> Iterator[tuple[Episode, int]]:
        """For each alarm that has ended, its newest unacknowledged episode and their number."""
        for about, ids in self._awaiting.items():
            if ids and (latest := self.latest(about)) is not None and latest.resolved_at is not None:
                yield next(episode for episode in self.of(about) if episode.id in ids), len(ids)

    def changed_after(self, revision: int) -> list[Episode]:
        """Oldest change first."""
        return list(takewhile(lambda episode: episode.revision > revision, reversed(self.episodes.values())))[::-1]

    def acknowledge(self, episode: Episode, by: str, note: str, at: float) -> Episode:
        """An empty `by` withdraws the acknowledgement. The previous one stays among the actions."""
        serial = max(episode.taken_serial + 1, int(at * 1000))
        taken = replace(episode, taken_by=by, taken_at=at if by else None, note=note, taken_serial=serial)
        return self.put(replace(taken, recorded_actions=episode.actions), at)

    def add_action(self, episode: Episode, action: EpisodeAction, now: float) -> Episode:
        """Repeating an action changes nothing."""
        return self.put(replace(episode, recorded_actions=united(episode.actions, [action])), now)

    def add_note(self, episode: Episode, note: EpisodeNote) -> Episode:
        """Raises Refused at the limit."""
        if len(episode.notes) >= NOTES_MAX:
            raise Refused(f"cannot add the note: an episode has at most {NOTES_MAX}")
        return self.put(replace(episode, notes=tuple(sorted((*episode.notes, note)))), note.at)

    def prune(self, limit: int = EPISODES_MAX) -> bool:
        """Above the limit, delete the oldest episodes: chatter first, and open or annotated ones last."""
        if len(self.episodes) <= limit:
            return False
        safe = int(limit * CHATTER_FRACTION) or 1
        chatter = {id for entries in self._by_alert.values() for _, id in entries[:-safe]}

        def worth(episode: Episode) -> tuple[bool, bool, bool, float]:
            has_notes = bool(episode.notes) or any(action.note for action in episode.recorded_actions)
            return episode.resolved_at is None, has_notes, episode.id not in chatter, episode.raised_at

        excess = len(self.episodes) - int(limit * (1 - PRUNED_FRACTION))
        for episode in sorted(self.episodes.values(), key=worth)[:excess]:
            del self.episodes[episode.id]
            self.marks.pruned_at = max(self.marks.pruned_at, episode.raised_at, episode.resolved_at or 0.0)
        kept = EpisodeLog(self.episodes.values())
        self.open, self._awaiting, self._by_alert = kept.open, kept._awaiting, kept._by_alert
        self.unreported = kept.unreported
        self.unsaved &= self.episodes.keys()
        return True
