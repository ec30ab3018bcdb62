"""The notebook: the views that operators have saved, and their notes on trends. Pure.

Every server has a copy. A change replaces a whole entry and raises its version, so all copies agree on the winner
whatever the order of their exchanges. Read next: `system/signals/notebook.py`.
"""

import heapq
from collections.abc import Iterable, Mapping
from hashlib import blake2b
from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from headworks.errors import Refused
from headworks.model.alarms.controls import Time
from headworks.model.signals.catalog import DeviceRef

VIEWS_MAX, NOTES_MAX, BYTES_MAX = 500, 10_000, 8 << 20
DELETED_MAX = 10_000  # the deletions that are remembered for outdated copies
NAME_CHARS_MAX, STATE_CHARS_MAX, NOTE_DEVICES_MAX = 80, 8000, 32
NoteDevices = Annotated[tuple[DeviceRef, ...], Meta(min_length=1, max_length=NOTE_DEVICES_MAX)]


class SavedView(Struct, frozen=True):
    """A named `state` of the trends page. `by` and `at` are those of its last change."""

    id: str
    name: str
    state: str
    by: str
    at: Time


class TrendNote(Struct, frozen=True):
    """A comment on some devices, for a period or, without `until`, an instant."""

    id: str
    since: Time
    until: Time | None
    devices: NoteDevices
    text: str
    by: str
    at: Time
    edited_by: str = ""
    edited_at: Time | None = None

    def overlaps(self, since: float, until: float) -> bool:
        """Whether it concerns a part of a period."""
        return self.since <= until and max(self.since, self.until or 0) >= since


class NotebookEntry(Struct, frozen=True, omit_defaults=True):
    """A view or a note. With neither, it was deleted, and only keeps an outdated copy from restoring it."""

    id: str
    version: int
    changed_at: Time
    view: SavedView | None = None
    note: TrendNote | None = None

    @property
    def is_deleted(self) -> bool:
        return self.view is None and self.note is None

    def supersedes(self, other: NotebookEntry) -> bool:
        """Of two concurrent changes, the later one wins."""
        if (self.version, self.changed_at) != (other.version, other.changed_at):
            return (self.version, self.changed_at) > (other.version, other.changed_at)
        return self != other and msgspec.json.encode(self) > msgspec.json.encode(other)


class NotebookEntries(Struct, frozen=True):
    """The stored file, and the message between servers. `digest` is that of the sender's whole notebook."""

    entries: list[NotebookEntry]
    digest: str = ""


Entries = Mapping[str, NotebookEntry]  # by ID


def merged(entries: Entries, others: Iterable[NotebookEntry]) -> dict[str, NotebookEntry]:
    """The newest version of each entry."""
    newest = dict(entries)
    for entry in others:
        if entry.id not in newest or entry.supersedes(newest[entry.id]):
            newest[entry.id] = entry
    deleted = [(entry.changed_at, entry.id) for entry in newest.values() if entry.is_deleted]
    for _, id in heapq.nsmallest(max(0, len(deleted) - DELETED_MAX), deleted):
        del newest[id]
    return newest


def digest_of(entries: Entries) -> str:
    """Equal for equal notebooks."""
    versions = sorted((entry.id, entry.version, entry.changed_at) for entry in entries.values())
    return blake2b(msgspec.json.encode(versions), digest_size=12).hexdigest()


def check_room(entries: Entries, changed: NotebookEntry) -> None:
    """Raise Refused if a change would grow the notebook beyond a limit. Each server applies the limits by itself."""
    kept = [entry for entry in entries.values() if not entry.is_deleted]
    kind = "view" if changed.view else "note"
    hint = f"delete the {kind}s that you no longer need"
    previous = entries.get(changed.id)
    if previous is None:
        limit = VIEWS_MAX if changed.view else NOTES_MAX
        if sum(bool(entry.view) == bool(changed.view) for entry in kept) >= limit:
            raise Refused(f"cannot save the {kind}: the limit is {limit:,} {kind}s", hint=hint)
    growth_bytes = _size_bytes(changed) - (_size_bytes(previous) if previous else 0)
    if growth_bytes > 0 and _size_bytes(kept) + growth_bytes > BYTES_MAX:
        raise Refused(f"cannot save the {kind}: views and notes would exceed {BYTES_MAX >> 20} MiB", hint=hint)


def _size_bytes(content: object) -> int:
    return len(msgspec.json.encode(content))
