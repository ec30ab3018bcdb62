"""Decides which file each entry of the ledger stands for, and reports the rows that can no longer be read.

Neither a name nor an inode identifies a file: rotation changes the name, copying changes the inode, and both are
reused. Nor does the first line, because all files of a logger have the same header. So an entry belongs to a file only
if that still has the bytes of its mark. The inode and the name merely select the first candidates, which keeps apart
files that happen to have the same content. Idle devices write the same rows, so a file under a new name must also be
able to have the entry's key, unless its inode and creation time prove a renaming. Rows without a time can even recur in
the next file of a logger. A file that continues a vanished one may lack its last rows, which is reported.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from operator import attrgetter

from headworks.connectors.lines.runtime.chunks import MARK_BYTES, line_start, mark_at, read_at
from headworks.connectors.lines.runtime.ledger import NAME_BYTES, NO_KEY, FileEntry, Ledger, Mark, Pass, State
from headworks.connectors.lines.runtime.listing import (
    UNKNOWN_BIRTH,
    LogFile,
    base_name,
    is_rotated,
    name_digest,
    original_name,
)
from headworks.connectors.lines.runtime.naming import Naming
from headworks.foundation.sizes import first_few

MISSING_S = 2.0  # a listing can miss a file that is being renamed or rewritten
REWRITE_S = 60.0  # for a shortened file to get its rows back
COPY_S = 10.0  # between a copy and the truncation of its original
COPYING_S_MAX = 120.0  # a file that still grows like another is a logger's own
ACTIVE_S = 60.0  # a file that has changed since may have got rows just before it vanished
RECENT_S = 3600  # likewise before an outage, relative to the newest file


class Tracker:
    """`files` has the file of each entry, by number. Times are monotonic.

    A listing is not atomic. During a rotation, it can show the new `tank.csv` but miss `tank.csv.1`, which has to be
    read first. So a file is `unconfirmed` until its first lines have been seen before a listing began.
    """

    def __init__(self, ledger: Ledger, naming: Naming, report: Callable[[str], None], *, have_time: bool) -> None:
        self._have_time = have_time
        self._ledger, self._naming, self._report = ledger, naming, report
        self.files = dict[int, LogFile]()
        self.unconfirmed = set[int]()
        self._free = dict[str, LogFile]()  # by path, during an update
        self._named = dict[bytes, LogFile]()  # the listed files, by the digest of the name
        self._lookalikes = dict[int, str]()  # by entry, the name of a new file that has its mark
        self._marks: defaultdict[LogFile, dict[int, Mark]] = defaultdict(dict)
        self._versions = dict[int, tuple[int, int]]()  # the size and time of each file
        self._changed_at = dict[int, float]()  # after its first listing
        self._listed_at = dict[int, float]()
        self._missing_since = dict[int, float]()
        self._unobserved = set[int]()  # entries whose files may have got rows during an outage
        self._unchecked = set[int]()  # all entries whose files have not been seen since an outage

    @property
    def is_undecided(self) -> bool:
        """Whether it is still unknown if the last outage has lost rows."""
        return not self._unobserved.isdisjoint(self._missing_since)

    def may_be_rewrite(self, entry: FileEntry) -> bool:
        """Whether a new file has to wait, because it has just replaced another, whose rows it may still get."""
        missing = (self._ledger.entries[number] for number in self._missing_since)
        return any(entry.inode == other.inode or entry.name_digest == other.name_digest for other in missing)

    def unchanged_s(self, number: int, now_s: float) -> float:
        """For how long a file is known to have been unchanged."""
        return now_s - self._changed_at.get(number, self._listed_at[number])

    def note_outage(self) -> None:
        """The files have not been watched for a while."""
        present = self._entries(is_gone=False)
        self._unchecked = {entry.number for entry in present}
        newest_s = max((entry.modified_s for entry in present), default=0)
        self._unobserved = {
            entry.number
            for entry in present
            if entry.modified_s >= newest_s or (entry.modified_s >= newest_s - RECENT_S and not is_rotated(entry.name))
        }

    def update(self, listing: Sequence[LogFile], now_s: float, *, is_new_pattern: bool = False) -> None:
        """Raises Replaced if the listing is out of date."""
        self._free = {file.path: file for file in listing}
        self._named = {_name_digest(file): file for file in listing}
        self._lookalikes = {}
        self._marks = defaultdict(dict, {file: self._marks[file] for file in listing if file in self._marks})
        present = self._entries(is_gone=False)
        started = [entry for entry in present if entry.read.offset]
        unstarted = [entry for entry in present if not entry.read.offset]
        located = self._locate([*started, *(entry for entry in unstarted if State.CONTESTED in entry.state)])
        located |= self._copies([entry for entry in started if entry.number not in located])
        shortened = self._short_copies([entry for entry in started if entry.number not in located])
        located |= self._returned()
        taken = {file.inode for file in (*located.values(), *(file for file, _ in shortened))}
        located |= self._locate([entry for entry in unstarted if entry.number not in located])
        missing = [entry for entry in unstarted if entry.number not in located]
        copied = {entry.number for entry in missing if entry.inode in taken or self._has_copy(entry, listing)}
        torn = self._torn_inodes(located)
        rewritten = {entry.number for entry in started if entry.number not in located and self._is_begun_again(entry)}
        entries = [self._at(self._ledger.entries[number], file) for number, file in located.items()]
        files = list(located.values())
        for file, entry in [*shortened, *((file, None) for file in self._free.values() if file.is_selected)]:
            entries.append(self._at(entry or self._ledger.new_entry(file.inode), file))
            files.append(file)
        # No file is read from here on, so the update cannot fail halfway.
        self._report_replacements(located, listing)
        self._report_refills(located)
        self.files = {entry.number: file for entry, file in zip(entries, files, strict=True)}
        self.unconfirmed = {entry.number for entry in entries if self._has_new_lines(entry)}
        for entry in entries:
            is_torn = entry.inode in torn and not entry.read.offset
            self._note_present(entry.with_state(State.TORN) if is_torn else entry, now_s)
        for entry in present:
            if entry.number in self.files:
                continue
            if is_new_pattern and entry.name_digest not in self._named:
                self._note_deselected(entry)
            else:
                self._note_missing(entry, now_s, is_copy=entry.number in copied, is_rewritten=entry.number in rewritten)

    def _has_new_lines(self, entry: FileEntry) -> bool:
        before = self._ledger.entries.get(entry.number)
        return not entry.read.offset and entry.first != (before.first if before else Mark())

    def _entries(self, *, is_gone: bool) -> list[FileEntry]:
        return [entry for entry in self._ledger.entries.values() if (State.GONE in entry.state) == is_gone]

    # --- finding the file of an entry

    def _locate(self, entries: Sequence[FileEntry]) -> dict[int, LogFile]:
        located = self._claim(entries, attrgetter("inode"), lambda file: [file.inode])
        entries = [entry for entry in entries if entry.number not in located]
        return located | self._claim(entries, attrgetter("name_digest"), lambda file: [_name_digest(file)])

    def _copies(self, missing: Sequence[FileEntry]) -> dict[int, LogFile]:
        """Files that have both another inode and another name."""
        located = self._claim(missing, attrgetter("name_digest"), lambda file: [name_digest(base_name(file.name))])
        missing = [entry for entry in missing if entry.number not in located]
        return located | self._claim(missing, attrgetter("key"), lambda file: self._naming.possible_keys(file.name))

    def _returned(self) -> dict[int, LogFile]:
        """Files that are back, as with a share or an earlier pattern. Content alone could match another file by now."""
        gone = [entry for entry in self._entries(is_gone=True) if entry.read.offset] if self._free else []
        born = [entry for entry in gone if entry.birth != UNKNOWN_BIRTH]
        located = self._claim(born, attrgetter("inode", "birth"), lambda file: [(file.inode, file.birth)])
        gone = [entry for entry in gone if entry.number not in located]
        located |= self._claim(gone, attrgetter("name_digest"), lambda file: [_name_digest(file)])
        gone = [entry for entry in gone if entry.number not in located]
        return located | self._claim(gone, attrgetter("modified_s"), lambda file: [_modified_s(file)])

    def _claim(
        self,
        entries: Sequence[FileEntry],
        of_entry: Callable[[FileEntry], object],
        of_file: Callable[[LogFile], Iterable[object]],
    ) -> dict[int, LogFile]:
        """Give each entry a free file that has the same property, and its mark. Longer marks are stronger evidence."""
        candidates = defaultdict[object, list[LogFile]](list)
        for file in self._free.values() if entries else ():
            for value in of_file(file):
                candidates[value].append(file)
        located = {}
        for entry in sorted(entries, key=lambda entry: -entry.read.offset):
            for file in candidates[of_entry(entry)]:
                if file.path in self._free and self._holds(file, entry):
                    if not self._may_have_become(entry, file):
                        self._lookalikes[entry.number] = file.name
                        continue
                    located[entry.number] = self._free.pop(file.path)
                    break
        return located

    def _may_have_become(self, entry: FileEntry, file: LogFile) -> bool:
        """Whether a file that has the bytes of an entry can be that file under a new name.

        Without times in the rows, Tuesday's file may begin with all the rows of Monday's, and get its inode once that
        is deleted. So `tank.csv` can become `tank.csv.1`, but Monday's name can become Tuesday's only if the time of
        modification is unchanged, or a new file has Monday's name, as after a rotation.
        """
        if _is_proved_same(entry, file) or (_is_same_file(entry, file) and not file.is_selected):
            return True
        if not self._is_of_logger(entry, file):
            return False
        is_unique = self._have_time and entry.pace.current == Pass.ONLY
        if is_unique or not entry.read.offset or _modified_s(file) == entry.modified_s:
            return True
        return entry.name_digest in self._named or entry.name_digest == name_digest(base_name(file.name))

    def _is_of_logger(self, entry: FileEntry, file: LogFile) -> bool:
        if entry.name_digest in (_name_digest(file), name_digest(original_name(file.name))):
            return True
        key = self._naming.possible_keys(file.name).get(entry.key)
        if _is_same_file(entry, file):
            return bool(key) or entry.key == NO_KEY
        is_name_reused = entry.name_digest in self._named
        return key is not None and (is_name_reused or not self._naming.is_numbered_after(file.name, key))

    def _is_truncated(self, missing: FileEntry) -> bool:
        file = self._named.get(missing.name_digest)
        return file is not None and file.inode == missing.inode

    def _is_begun_again(self, missing: FileEntry) -> bool:
        """Whether a file of its name has its first row, but not yet its size."""
        file = self._named.get(missing.name_digest)
        if file is None or not missing.first.offset:
            return False
        with suppress(OSError):
            return file.size < missing.read.offset and self._has_mark(file, missing.first)
        return False

    def _holds(self, file: LogFile, entry: FileEntry) -> bool:
        if not (mark := _known_mark(entry)).offset:
            return file.is_selected
        try:
            return self._has_mark(file, entry.first) and self._has_mark(file, mark)
        except OSError:  # reading reports it
            return file.inode == entry.inode

    def _has_mark(self, file: LogFile, mark: Mark) -> bool:
        return not mark.offset or (mark.offset <= file.size and self._mark(file, mark.offset) == mark)

    def _mark(self, file: LogFile, offset: int) -> Mark:
        if offset not in self._marks[file]:
            with file.opened() as opened:
                self._marks[file][offset] = mark_at(opened, offset)
        return self._marks[file][offset]

    def _short_copies(self, missing: Sequence[FileEntry]) -> list[tuple[LogFile, FileEntry]]:
        """The copies that logrotate's `copytruncate` has made before the last rows that were read.

        `tank.csv` is copied with 100 rows, gets a 101st, which is read, and is truncated. The copy is too short for the
        entry's mark, but has its first row. It counts as fully read, or its 100 rows would be stored twice.
        """
        copies = []
        for entry in missing:
            if not entry.first.offset or not self._is_truncated(entry):
                continue
            for file in self._free.values():
                with suppress(OSError):
                    if (
                        file.inode != entry.inode
                        and file.size < entry.read.offset
                        and self._is_of_logger(entry, file)
                        and self._has_mark(file, entry.first)
                    ):
                        read = self._mark(file, file.size)
                        copied = entry._replace(read=read, state=entry.state & State.OF_KEY)
                        copies.append((self._free.pop(file.path), copied))
                        break
        return copies

    def _has_copy(self, unstarted: FileEntry, listing: Sequence[LogFile]) -> bool:
        """A file of the same name may have been given to another entry, whose inode it has reused."""
        siblings = (file for file in listing if self._is_of_logger(unstarted, file))
        is_marked_backup = self._is_backup(unstarted.name) and unstarted.first.offset
        if is_marked_backup and any(self._holds(file, unstarted) for file in siblings):
            return True
        is_truncated = any(file.inode == unstarted.inode for file in listing)  # and perhaps renamed since
        for file in listing:
            is_generation = unstarted.first.offset and name_digest(original_name(file.name)) == unstarted.name_digest
            is_related = is_truncated or is_generation or _name_digest(file) == unstarted.name_digest
            is_later = file.inode != unstarted.inode and _modified_s(file) >= unstarted.modified_s
            is_own = is_related and is_later and (unstarted.key == NO_KEY or self._is_of_logger(unstarted, file))
            if is_own and self._holds(file, unstarted):
                return True
        return False

    def _torn_inodes(self, located: dict[int, LogFile]) -> set[bytes]:
        """A truncation in the middle of a line leaves the rest of that line at the start of the original."""
        inodes = set()
        for number, file in located.items():
            entry = self._ledger.entries[number]
            if file.inode != entry.inode and _name_digest(file) != entry.name_digest and file.size:
                with suppress(OSError), file.opened() as opened:
                    if not read_at(opened, max(0, file.size - 2), 2).rstrip(b"\0").endswith((b"\n", b"\r")):
                        inodes.add(entry.inode)
        return inodes

    def _at(self, entry: FileEntry, file: LogFile) -> FileEntry:
        """The entry with the current facts of its file."""
        has_changed = self._versions.get(entry.number) != (file.size, file.modified_ns)
        if has_changed:
            entry = entry.with_state(State.UNREAD, is_set=file.size > entry.read.offset)
        if not entry.read.offset and (has_changed or entry.name_digest != _name_digest(file)):
            entry = self._with_known_lines(entry, file)
        name_end = file.name.encode(errors="replace")[-NAME_BYTES:]
        entry = entry._replace(inode=file.inode, birth=file.birth, name_digest=_name_digest(file), name_end=name_end)
        return entry._replace(modified_s=_modified_s(file)).with_state(State.GONE, is_set=False)

    def _with_known_lines(self, unstarted: FileEntry, file: LogFile) -> FileEntry:
        """Mark the first lines. Of a backup, mark all, which shows later whether another file has them."""
        with suppress(OSError), file.opened() as opened:
            if not unstarted.first.offset or mark_at(opened, unstarted.first.offset) == unstarted.first:
                if self._is_backup(file.name):
                    end = line_start(opened, file.size)
                else:
                    end = read_at(opened, 0, MARK_BYTES).rfind(b"\n") + 1
                return unstarted._replace(first=mark_at(opened, end))
        return unstarted

    def _is_backup(self, name: str) -> bool:
        """Only rows with a time can show that `tank.csv.old` is redundant."""
        return self._have_time and name.endswith(".old")

    # --- consequences

    def _report_replacements(self, located: dict[int, LogFile], listing: Sequence[LogFile]) -> None:
        """One incident covers all files, because a restore replaces a whole directory."""
        by_inode = {file.inode: file for file in listing}
        names = []
        for number, file in located.items():
            entry = self._ledger.entries[number]
            original = by_inode.get(entry.inode)
            is_replaced = not (_is_same_file(entry, file) or (original and _is_same_file(entry, original)))
            if is_replaced and self._may_differ(entry, file):
                names.append(file.name)
        if names:
            self._report(
                f"{first_few(sorted(names))} replaced a file that began alike and is read from that file's offset, "
                "so rows may be missing"
            )

    def _report_refills(self, located: dict[int, LogFile]) -> None:
        """Each run of a tester overwrites `result.csv` with the row `OK`. Only the time of modification shows that.

        As in `_may_differ`, rows with their own time, or a whole mark of equal bytes, are taken for the same rows.
        """
        names = []
        for number, file in () if self._have_time else located.items():
            entry = self._ledger.entries[number]
            is_fully_read = not entry.state & ~State.OF_KEY and entry.first.offset and entry.read.offset == file.size
            is_touched = _is_same_file(entry, file) and _modified_s(file) != entry.modified_s
            if is_fully_read and is_touched and file.size < MARK_BYTES:
                names.append(file.name)
        if names:
            self._report(
                f"{first_few(sorted(names))} was written again with the same rows, which are not stored twice; "
                "if they are new readings, declare `time` in `fields`, or poll the file with `every`"
            )

    def _may_differ(self, entry: FileEntry, successor: LogFile) -> bool:
        """Whether a vanished file may have had further rows, or its successor may begin alike by coincidence.

        Each run of a tester overwrites `result.csv`, beginning with the row `OK`. A new file that reads `OK`, `FAIL`
        looks like the old one with one more row, so its first row is skipped. Rows with their own time, or a whole mark
        of equal bytes, rule out such a coincidence, but not rows that the old file got during an outage.
        """
        if not entry.read.offset or State.GONE in entry.state:
            return False
        has_grown = successor.size > entry.read.offset
        is_touched = _modified_s(successor) != entry.modified_s
        if entry.number in self._unchecked:
            return has_grown or State.UNREAD in entry.state or (is_touched and entry.number in self._unobserved)
        is_unique = self._have_time and entry.pace.current == Pass.ONLY
        return not is_unique and entry.read.offset < MARK_BYTES and (has_grown or is_touched)

    def _note_present(self, entry: FileEntry, now_s: float) -> None:
        number, file = entry.number, self.files[entry.number]
        version = file.size, file.modified_ns
        if self._versions.get(number, version) != version:
            self._changed_at[number] = now_s
        self._versions[number] = version
        self._listed_at.setdefault(number, now_s)
        self._missing_since.pop(number, None)
        before = self._ledger.entries.get(number, entry)
        if number in self._unobserved and not file.is_selected and before.name_digest != entry.name_digest:
            self._report(f"{before.name} became {file.name} during an outage; other such files are not read")
        has_grown = _is_proved_same(before, file) and file.size > before.read.offset
        if State.GONE in before.state and before.modified_s != entry.modified_s and not (self._have_time or has_grown):
            self._report(
                f"{file.name} is back and begins as before, so it is continued; if it is new, rows are missing"
            )
        self._unobserved.discard(number)
        self._unchecked.discard(number)
        self._ledger.put(entry)

    def _note_missing(self, entry: FileEntry, now_s: float, *, is_copy: bool, is_rewritten: bool) -> None:
        """If it `is_copy`, another entry has the same rows."""
        number = entry.number
        patience_s = REWRITE_S if is_rewritten else MISSING_S
        if not is_copy and now_s - self._missing_since.setdefault(number, now_s) < patience_s:
            return
        is_truncated = self._is_truncated(entry)
        event = f"{entry.name} was {'truncated or rewritten' if is_truncated else 'deleted, moved or compressed'}"
        is_active = number in self._changed_at and now_s - self._changed_at[number] < ACTIVE_S
        again = "; its new content is read from the start, so rows may be repeated" * (is_truncated or is_rewritten)
        if number in self._lookalikes:
            again = f"; {self._lookalikes[number]} begins alike, so rows are repeated if that is its new name"
        if is_copy or self._is_redundant_backup(entry):
            pass
        elif State.UNREAD in entry.state:
            self._report(f"{event} before all of its rows were read{again}")
        elif number in self._unobserved:
            self._report(f"{event} during an outage, so rows may be missing{again}")
        elif entry.read.offset and (again or is_active):
            self._report(f"{event} while it was in use, so its last rows may be missing{again}")
        self._note_gone(entry)

    def _note_deselected(self, entry: FileEntry) -> None:
        """Its key and offset remain, in case a later pattern matches it again."""
        if State.UNREAD in entry.state:
            self._report(f"{entry.name} has unread rows, but does not match the new pattern")
        self._note_gone(entry)

    def _note_gone(self, entry: FileEntry) -> None:
        number = entry.number
        self._ledger.put(entry.with_state(State.GONE))
        self._unobserved.discard(number)
        for facts in (self._missing_since, self._versions, self._changed_at, self._listed_at):
            facts.pop(number, None)

    def _is_redundant_backup(self, entry: FileEntry) -> bool:
        """Whether another file had all its rows. So the next backup may overwrite `tank.csv.old` without a loss."""
        if not (self._is_backup(entry.name) and entry.first.offset) or State.UNREAD in entry.state:
            return False
        others = (other for number in self.files if (other := self._ledger.entries[number]).key == entry.key)
        return any(other.first == entry.first and other.read.offset >= entry.read.offset for other in others)

    def may_be_copy(self, number: int, originals: Iterable[int], now_s: float) -> bool:
        """Whether a new file has to wait, because it repeats one of the `originals`, which may soon be truncated.

        logrotate copies `tank.csv` to `tank.csv.1`, and truncates it a moment later. In between, the copy looks like a
        new file, whose rows would be stored twice. After `COPY_S` without a change, it counts as one.

        Raises Replaced or OSError.
        """
        file = self.files[number]
        if self.unchanged_s(number, now_s) >= COPY_S or now_s - self._listed_at[number] >= COPYING_S_MAX:
            return False
        for other in originals:
            original, entry = self.files[other], self._ledger.entries[other]
            is_base = file.path.startswith(original.path)
            is_earlier = entry.read.offset or original.modified_ns < file.modified_ns
            if other == number or not (is_base or is_earlier):
                continue
            own = self._mark(file, file.size)
            with suppress(PermissionError), original.opened() as opened:
                known = _known_mark(entry)
                if mark_at(opened, file.size) == own or (known.offset and mark_at(opened, known.offset) != known):
                    return True
        return False

    def skip_contents(self) -> None:
        """Treat the complete lines of all files as read. Raises Replaced or OSError."""
        for number, file in self.files.items():
            with file.opened() as opened:
                read = mark_at(opened, line_start(opened, file.size))
            self._ledger.put(self._ledger.entries[number]._replace(first=Mark(), read=read))


def _is_same_file(entry: FileEntry, file: LogFile) -> bool:
    return entry.inode == file.inode and (entry.birth == file.birth or UNKNOWN_BIRTH in (entry.birth, file.birth))


def _is_proved_same(entry: FileEntry, file: LogFile) -> bool:
    return entry.inode == file.inode and entry.birth == file.birth != UNKNOWN_BIRTH


def _known_mark(entry: FileEntry) -> Mark:
    return entry.read if entry.read.offset else entry.first


def _name_digest(file: LogFile) -> bytes:
    return name_digest(file.name)


def _modified_s(file: LogFile) -> int:
    return min(max(0, file.modified_ns // 10**9), 2**32 - 1)
