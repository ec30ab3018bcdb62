"""Detects the new files in the directory of one `file` trigger.

Users leave processed files in place, so a trigger must recognize every file that it has consumed. The store holds the
marks of the newest thousand, in the trigger's state (`WatchedInput.places`). Beyond that, they are merged with all
older marks into a new file under `runtime/files`. The event that removes them from the store also records that file's
name, which makes the previous file obsolete. After a crash at any point, the stored name therefore refers to a matching
file.

Marks of deleted files are dropped once they are the majority.

Called by `input_watcher.py`, in a thread. Read next: `host/folder_scanner.py`.
"""

import secrets
from pathlib import Path

from headworks.foundation import files
from headworks.home import Layout, watched_path
from headworks.host.folder_scanner import FolderScanner
from headworks.host.number_set import NumberSet
from headworks.host.process_log import log
from headworks.migrations.file_marks import stored_forms
from headworks.model.escaping import escape, unescape
from headworks.model.events import DataArrived, HistoryEvent
from headworks.model.scheduling.trigger_input import (
    INPUT_ITEMS_MAX,
    INPUT_NAMES_BYTES_MAX,
    InputItem,
    MovedMarks,
    WatchedInput,
    mark,
)
from headworks.model.scheduling.triggers import File
from headworks.model.state import Now, State

STORED_MARKS_MAX = 1_000  # marks in the store
DELETED_MARKS_MAX = 20_000  # marks of deleted files, in addition to as many as there are files


class FolderWatch:
    """The files of one trigger."""

    def __init__(self, home: Path, unit: str, trigger: File) -> None:
        self.busy = False
        self.news: tuple[HistoryEvent, ...] = ()
        self.useless: list[str] = []  # superseded mark files
        self._home, self._unit, self._trigger = home, unit, trigger
        directory = watched_path(home, trigger.folder)
        self._scanner = FolderScanner(
            directory, trigger.pattern, trigger.stable_s, trigger.size_min, may_move=directory != trigger.folder
        )
        self._older, self._marks = "", NumberSet()
        self._next: tuple[MovedMarks, NumberSet] | None = None  # written, but not yet confirmed by the loop
        self._last_error = ""

    def poll(self, watched: WatchedInput | None, now: Now) -> DataArrived | None:
        """Report new complete files, and files that were deleted before a run received them."""
        known = watched or WatchedInput()
        self._follow(known)

        def seen(number: int) -> bool:
            return any(mark(form) in known.places or form in self._marks for form in stored_forms(number))

        complete = self._scanner.scan(now.steady, seen, self._free_slots(known))
        if complete is None:
            return DataArrived(self._unit, self._trigger) if watched is None else None
        gone = tuple(mark(item.number) for item in known.pending if not self._is_unchanged(item))
        new_items = [InputItem(escape(item.path), item.mark, min(item.at, now.wall)) for item in complete]
        spilled = self._spill(known)
        if not new_items and not gone and spilled is None and known.last_at:
            return None
        return DataArrived(self._unit, self._trigger, self._fitting(known, new_items), gone=gone, put_away=spilled)

    def _is_unchanged(self, item: InputItem) -> bool:
        return self._scanner.is_unchanged(unescape(item.place), lambda number: item.number in stored_forms(number))

    def _free_slots(self, known: WatchedInput) -> int:
        """Return how many more files may be queued. Refills are large, because each rewrites the whole list."""
        queued = len(known.pending)
        return 0 if queued >= max(self._trigger.count, INPUT_ITEMS_MAX // 2) else INPUT_ITEMS_MAX - queued

    def _fitting(self, known: WatchedInput, items: list[InputItem]) -> tuple[InputItem, ...]:
        """Return as many items as fit the size limit for names, but always enough for a run."""
        size, queued = sum(len(item.place) for item in known.pending), len(known.pending)
        for index, item in enumerate(items):
            size += len(item.place)
            if size > INPUT_NAMES_BYTES_MAX and queued + index >= self._trigger.count:
                return tuple(items[:index])
        return tuple(items)

    def folders(self) -> list[Path]:
        """Return nothing: a file must be stable for a while anyway, so polling is fast enough."""
        return []

    def close(self) -> None:
        """Nothing to close."""

    # --- marks outside the store

    def _follow(self, known: WatchedInput) -> None:
        """Load the marks that belong to the stored state."""
        if known.older == self._older:
            return
        if self._next is not None and self._next[0].new == known.older:
            self.useless.append(self._older)
            self._marks = self._next[1]
        else:
            self._marks = self._read(known.older)
        self._older, self._next = known.older, None

    def _read(self, name: str) -> NumberSet:
        try:
            return NumberSet.read(marks_directory(self._home) / name) if name else NumberSet()
        except OSError as error:
            log(f"{self._unit} cannot read its list of processed files ({error}); existing files will trigger it again")
            return NumberSet()

    def _spill(self, known: WatchedInput) -> MovedMarks | None:
        """Move marks from the store to a file."""
        if self._next is None and len(known.places) > STORED_MARKS_MAX:
            waiting = {mark(item.number) for item in known.pending}
            moved = tuple(file_mark for file_mark in known.places if file_mark not in waiting)
            marks = NumberSet([*self._marks, *(int(file_mark, 16) for file_mark in moved)])
            if len(marks) > 2 * self._scanner.count + DELETED_MARKS_MAX and (present := self._scanner.marks()):
                needed = {form for number in present for form in stored_forms(number)}
                marks = NumberSet(number for number in marks if number in needed)
            name = f"{self._unit.replace('/', '.')}-{secrets.token_hex(6)}"
            try:
                marks.write(marks_directory(self._home) / name)
            except OSError as error:  # the store keeps them until then
                self._log_error(f"{self._unit} cannot save its list of processed files: {error}")
                return None
            self._next = MovedMarks(self._older, name, moved), marks
        return None if self._next is None else self._next[0]

    def _log_error(self, problem: str) -> None:
        if problem != self._last_error:
            self._last_error = problem
            log(problem)


def marks_directory(home: Path) -> Path:
    """Return the directory of the mark files."""
    return home / Layout.SEEN_FILES


def clear(home: Path, state: State, names: list[str] | None = None) -> None:
    """Delete the mark files among `names` (default: all) that no trigger uses. Two triggers may share one."""
    names = [path.name for path in marks_directory(home).glob("*")] if names is None else names
    needed = (
        {watched.older for trigger_state in state.trigger_states.values() for watched in trigger_state.watched.values()}
        if names
        else set()
    )
    for name in names:
        if name and name not in needed:
            files.remove(marks_directory(home) / name)
