"""Runs long procedures as named steps with a durable journal, so that they can be resumed or aborted.

    with Procedure.open(journal, Shape, "migration", show) as procedure:
        procedure.run(procedure.record or Shape(...), {"copying": copy, "switching": switch})

The journal names a step before it runs, so each step must be idempotent. The journal is removed after the last step;
until then the platform reports it as a condition (`host/procedures.py`). A procedure keeps running if its terminal is
closed.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

import msgspec

from headworks.client import Client
from headworks.client.responses import Request
from headworks.client.waiting import check_writable, retry_unavailable
from headworks.errors import NotFound
from headworks.foundation import files
from headworks.host.procedures import Record, exclusive, read_record
from headworks.native.terminals import hangup_ignored

Progress = Callable[[str], object]
REQUEST_POLL_S = 5.0


class Procedure[State: Record]:
    """Exclusive access to one journal. `record` is its content, or None if nothing is unfinished."""

    def __init__(self, journal: Path, shape: type[State], subject: str, show: Progress) -> None:
        self._journal, self._subject, self._show = journal, subject, show
        self.record = read_record(journal, shape)

    @classmethod
    @contextmanager
    def open(cls, journal: Path, shape: type[State], subject: str, show: Progress) -> Iterator[Procedure[State]]:
        """Lock the journal's directory, and ignore SIGHUP, as do child processes. Raises Conflict."""
        with exclusive(journal.parent, subject), hangup_ignored():
            yield cls(journal, shape, subject, show)

    def report(self, text: str) -> None:
        """Show progress, unless the terminal or pipe is gone."""
        with suppress(OSError):
            self._show(text)

    def run(self, record: State, steps: Mapping[str, Callable[[], object]]) -> None:
        """Run the steps from the record's phase on, or all for a new record. An error leaves the journal in place."""
        names = list(steps)
        for name in names[names.index(record.phase) if record.phase in steps else 0 :]:
            self.enter(record, name)
            steps[name]()
        self.finish()

    def enter(self, record: State, phase: str) -> None:
        """Durably store the record with this phase."""
        files.replace(self._journal, msgspec.json.encode(msgspec.structs.replace(record, phase=phase)), durable=True)
        if self.record is None:  # the directories may be new
            files.sync(self._journal.parent.parent)
            files.sync(self._journal.parent.parent.parent)
        record.phase, self.record = phase, record

    def abort(self, undo: Callable[[State], object]) -> None:
        """Undo the unfinished procedure and remove its journal. Raises NotFound if there is none."""
        if self.record is None:
            raise NotFound(f"cannot abort: no {self._subject} is unfinished on this node", hint="see `hw status`")
        undo(self.record)
        self.finish()

    def finish(self) -> None:
        """Remove the journal."""
        files.remove_durably(self._journal)
        self.record = None


def await_request(client: Client, request: Request) -> Request:
    """Return a request once it is closed."""
    client = client.with_nodes_of(request.get("targets") or ())
    while request["status"] == "open":
        request = retry_unavailable(client, partial(client.request, request["id"], wait_s=REQUEST_POLL_S))
        if request["status"] == "open":
            check_writable(client.units(), "free disk space, and repeat the command")
    return request
