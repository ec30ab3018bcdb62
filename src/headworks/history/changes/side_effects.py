"""The undo record for the side effects of a change. It is stored beside the two sets of rows.

It is named after the day of the change, and so expires no earlier than any of its rows.
"""

from pathlib import Path

import msgspec

from headworks.errors import Corrupt
from headworks.foundation import files
from headworks.history.changes.states import StatesChange
from headworks.history.files.file_names import day_of
from headworks.history.files.journal import Correction
from headworks.history.files.loaded_timings import TimingsChange


class SideEffects(msgspec.Struct):
    """The changes of the loaded timings, and of the last states."""

    timings: TimingsChange = msgspec.field(default_factory=TimingsChange)
    states: StatesChange = msgspec.field(default_factory=StatesChange)

    def save(self, undo_files: Path, correction: Correction) -> None:
        """Write the file durably, unless there are no effects."""
        if self.timings.before or self.timings.after or self.states.keys:
            files.replace(_path(undo_files, correction), msgspec.msgpack.encode(self), durable=True, mode=0o666)


def read_side_effects(undo_files: Path, correction: Correction) -> SideEffects:
    """Raises Corrupt."""
    path = _path(undo_files, correction)
    try:
        return msgspec.msgpack.decode(path.read_bytes(), type=SideEffects)
    except FileNotFoundError:
        return SideEffects()
    except ValueError as error:
        raise Corrupt(f"cannot read {path}: {error}", hint="restore the file") from error


def _path(undo_files: Path, correction: Correction) -> Path:
    return undo_files / f"{day_of(max(round(correction.at * 1000), correction.end_ms))}.effects"
