"""Episodes: the history of alarms and other alerts. Pure.

Each violation of a rule is an episode, so one alert can span several. Any other alert is a single episode.
Read next: `core/alarms/episode_log.py`.
"""

from collections.abc import Iterable
from math import inf
from typing import Annotated

from msgspec import Meta, Struct
from msgspec.structs import replace

from headworks.model.alarms.controls import Note
from headworks.model.alarms.rules import split_alarm_id
from headworks.model.signals.devices import split_device_id
from headworks.names import split_node

NOTES_MAX = 50
NOTIFIED_MAX = 60
ACTIONS_MAX = 100
ACKNOWLEDGED, WITHDRAWN, SILENCED, UNSILENCED = "acknowledged", "withdrawn", "silenced", "unsilenced"
UNKNOWN = "unknown"  # the outcome of a violation whose rule has not reported the end


class EpisodeNote(Struct, frozen=True, order=True, gc=False):
    """A comment on an episode."""

    at: float
    by: Note
    text: Note


class EpisodeAction(Struct, frozen=True, order=True, gc=False):
    """A person's response. `kind` is `acknowledged`, `withdrawn`, `silenced` or `unsilenced`."""

    at: float
    by: str
    kind: str
    note: str = ""


class Notified(Struct, frozen=True, order=True, gc=False):
    """The first message of its `kind` (`alert`, `digest` or `recovery`) that a destination has accepted."""

    at: float
    destination: str
    kind: str


class Episode(Struct, frozen=True, omit_defaults=True, gc=False):
    """The stored form. See `Violation` for the fields from `headline` to `peak_at`."""

    id: str
    about: str  # the ID of its alert, with `@NODE` for another node
    serial: int  # orders the episodes of that ID
    text: str
    severity: str
    since_at: float
    raised_at: float
    resolved_at: float | None = None
    outcome: str = ""
    topic: str = ""  # only a violation has one
    by: str = ""
    headline: str = ""
    record_key: str | None = None
    field: str = ""
    reading: str = ""
    limit: float | None = None
    peak: float | None = None
    peak_at: float | None = None
    labels: dict[str, str] = {}
    alert_since_at: float = 0.0  # identifies the alert that covers it
    silenced: bool = False
    needs_ack: bool = False  # it stays listed until it is acknowledged
    is_unreported: bool = False  # an alarm of an edge node that no check-in has taken to the servers yet
    is_shared: bool = False  # every server has an episode of its own
    version: int = 0  # of the fields above, which only the node of its alert changes
    taken_by: str = ""
    taken_at: float | None = None
    note: str = ""
    taken_serial: int = 0
    notes: Annotated[tuple[EpisodeNote, ...], Meta(max_length=2 * NOTES_MAX)] = ()
    notified: Annotated[tuple[Notified, ...], Meta(max_length=NOTIFIED_MAX)] = ()
    revision: int = 0  # of its last change in this node's log
    basis: str = ""  # of a violation: see `RuleSpec.basis`
    recorded_actions: Annotated[tuple[EpisodeAction, ...], Meta(max_length=ACTIONS_MAX)] = ()  # see `actions`

    @property
    def rule(self) -> str:
        return split_alarm_id(self.about)[0]

    @property
    def key(self) -> str:
        return split_alarm_id(self.about)[1] or split_device_id(self.about)[1]

    @property
    def node(self) -> str:
        return split_node(self.about)[1]

    @property
    def awaits_ack(self) -> bool:
        return self.needs_ack and not self.taken_by

    @property
    def actions(self) -> tuple[EpisodeAction, ...]:
        """The append-only record, oldest first. 0.6.0 stores only the current acknowledgement, which is added."""
        if not self.taken_by:
            return self.recorded_actions
        current = EpisodeAction(self.taken_at or self.raised_at, self.taken_by, ACKNOWLEDGED, self.note)
        return united(self.recorded_actions, [current])

    @property
    def acknowledged_by(self) -> list[str]:
        """Everyone who has ever acknowledged it, in order."""
        return list(dict.fromkeys(action.by for action in self.actions if action.kind == ACKNOWLEDGED))

    @property
    def acknowledged_at(self) -> float | None:
        """The time of the first acknowledgement."""
        return next((action.at for action in self.actions if action.kind == ACKNOWLEDGED), None)

    def overlaps(self, since: float, until: float) -> bool:
        """Whether it was open in a period. One without an end also has the news from a backlog or a slow clock."""
        was_open = self.since_at <= until and (self.resolved_at is None or self.resolved_at >= since)
        return was_open or (until == inf and since <= self.raised_at)

    def merged(self, other: Episode) -> Episode:
        """Combine it with another node's copy. That one may be redacted, so it loses ties."""
        facts = other if other.version > self.version else self
        taken = other if other.taken_serial > self.taken_serial else self
        notes = {(note.at, note.by): note for note in (*other.notes, *self.notes)}
        return replace(
            facts,
            taken_by=taken.taken_by,
            taken_at=taken.taken_at,
            note=taken.note,
            taken_serial=taken.taken_serial,
            notes=tuple(sorted(notes.values())[: 2 * NOTES_MAX]),  # nodes apply the limit independently
            notified=tuple(sorted({*self.notified, *other.notified})[:NOTIFIED_MAX]),
            revision=self.revision,
            recorded_actions=united(self.actions, other.actions),
        )


def united(actions: Iterable[EpisodeAction], others: Iterable[EpisodeAction]) -> tuple[EpisodeAction, ...]:
    """Each action once, oldest first. The note of one of the `others` may be redacted."""
    unique = {(action.at, action.by, action.kind): action for action in (*others, *actions)}
    return tuple(sorted(unique.values())[:ACTIONS_MAX])


class LogMarks(Struct):
    """The state of a log besides its episodes."""

    revision: int = 0
    received: dict[str, int] = {}  # by node: the revision up to which its changes were merged
    pruned_at: float = 0.0  # episodes that ended up to this time may have been deleted
