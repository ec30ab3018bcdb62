"""Reads output for the live view: the tail, new lines as they arrive, and other pages when the user scrolls.

Like `hw logs`, it reads the files directly, so a log of gigabytes opens instantly and puts no load on the platform. It
runs in a thread, because a search can be slow. Reads for an earlier selection are abandoned.
"""

import os
import re
import time
from collections.abc import Iterable
from typing import NamedTuple

from headworks.cli.node_logs import follower_of
from headworks.cli.top.changes import NEW, OLDER, OLDEST, News, OutputRead, start_thread
from headworks.cli.top.inbox import Inbox, Waker
from headworks.cli.top.model import OutputLine
from headworks.client import Client
from headworks.client.responses import LogPart
from headworks.errors import Error
from headworks.foundation.control_characters import last_state, one_line, strip_controls
from headworks.native import polling
lazy from headworks.client.node_output import AllFollower
lazy from headworks.host.output.follower import Follower
lazy from headworks.host.output.lines import Line, join_parts
lazy from headworks.host.output.pages import PART_BYTES_MAX
lazy from headworks.host.output.reader import LogQuery, ReadBudget

PART = 300  # lines per page
TEXT_MAX = 4000  # characters per line
PAUSE_S_MIN = 0.2  # minimum pause between reads of new lines
DUTY_CYCLE_MAX = 0.2  # limits the fraction of time spent reading: a thousand units may print nonstop
RETRY_DELAY_S = 30.0  # retry delay after an error, unless the selection changes
DISCOVERY_INTERVAL_S = 1.0  # interval for discovering units that start to print


class WantedOutput(NamedTuple):
    """The selected output. `turn` increases with each selection; an empty `name` selects all units."""

    turn: int = 0
    name: str = ""
    find: str = ""


class OutputReader:
    """Reads in the background, until `close`."""

    def __init__(self, client: Client, inbox: Inbox[News]) -> None:
        self._client, self._inbox = client, inbox
        self._wanted = WantedOutput()
        self._parts: list[tuple[str, int]] = []  # pages requested by scrolling: direction and offset
        self._is_closed = False
        self._waker = Waker()
        start_thread(inbox, self._run)

    def show(self, selection: WantedOutput) -> None:
        """Switch to this selection."""
        self._wanted = selection
        self._waker.wake()

    def read_part(self, position: str, offset: int) -> None:
        """Also read the page before (`older`) or after (`newer`) this offset, or the `oldest` page."""
        self._parts.append((position, offset))
        self._waker.wake()

    def close(self) -> None:
        """Stop reading."""
        self._is_closed = True
        self._waker.wake()

    def _run(self) -> None:
        while not self._is_closed:
            selection = self._wanted
            self._parts.clear()
            pattern = re.compile(re.escape(os.fsencode(selection.find)), re.IGNORECASE) if selection.find else None
            query = LogQuery(tail=PART, grep=pattern, effort=ReadBudget(PART_BYTES_MAX))
            try:
                names = [selection.name] if selection.name else []
                grep = f"(?i){re.escape(selection.find)}" if selection.find else None
                with follower_of(self._client, names, query, lambda _: None, grep) as follower:
                    self._begin(selection, follower)
                    self._follow(selection, follower)
            except (Error, OSError) as error:
                error_line = OutputLine("", f"cannot read the output: {error}", is_bad=True)
                self._inbox.put(OutputRead(selection.turn, [error_line]))
                self._sleep(RETRY_DELAY_S)

    def _begin(self, selection: WantedOutput, follower: Follower | AllFollower) -> None:
        """Read the tail. It may overlap with the followed lines, which `changes.py` deduplicates."""
        if selection.name:
            self._read_back(selection, None, NEW)
        else:
            self._inbox.put(OutputRead(selection.turn, display_lines(follower.past(), is_of_one=False)))

    def _follow(self, selection: WantedOutput, follower: Follower | AllFollower) -> None:
        while self._wanted is selection and not self._is_closed:
            lines: list[Line] = []
            started_at = time.monotonic()
            while time.monotonic() < started_at + PAUSE_S_MIN and (batch := follower.lines()):
                lines = [*lines, *batch][-4 * PART :]
            took_s = time.monotonic() - started_at
            if lines:
                self._inbox.put(
                    OutputRead(selection.turn, display_lines(join_parts(lines), is_of_one=bool(selection.name)))
                )
            while self._parts:
                self._read_part(selection, *self._parts.pop(0))
            self._sleep(max(PAUSE_S_MIN, took_s / DUTY_CYCLE_MAX))
            if self._wanted is selection and not self._parts and not self._is_closed:
                polling.ready([self._waker, follower], timeout_s=DISCOVERY_INTERVAL_S)

    def _sleep(self, wait_s: float) -> None:
        """Sleep until the timeout or the next request."""
        if polling.is_readable(self._waker, wait_s):
            self._waker.clear()

    def _read_part(self, selection: WantedOutput, direction: str, offset: int) -> None:
        if direction == OLDER:
            self._read_back(selection, offset, OLDER)
            return
        after = 0 if direction == OLDEST else offset + 1
        part = self._client.log_part(selection.name, find=selection.find, after=after, limit=PART)
        self._inbox.put(OutputRead(selection.turn, lines_of(part), direction, left=part["last"] - part["end"]))

    def _read_back(self, selection: WantedOutput, before: int | None, direction: str) -> None:
        """Read the page before an offset. A search continues until it finds a match or reaches the start."""
        while self._wanted is selection and not self._is_closed:
            part = self._client.log_part(selection.name, find=selection.find, before=before, limit=PART)
            before, remaining = part["begin"], part["begin"] - part["first"]
            if part["lines"] or remaining <= 0:
                self._inbox.put(OutputRead(selection.turn, lines_of(part), direction, remaining))
                return


def lines_of(part: LogPart) -> list[OutputLine]:
    """The lines of a `hw.log_part/1`."""
    return [
        OutputLine(
            line["run"],
            for_terminal(line["text"]),
            line["at"],
            line["stream"] == "stderr" or bool(line["dropped"]),
            line["offset"],
        )
        for line in part["lines"]
    ]


def display_lines(lines: Iterable[Line], *, is_of_one: bool) -> list[OutputLine]:
    """Convert journal lines for display. Offsets are meaningless in merged output, and are dropped."""
    return [
        OutputLine(
            line.run,
            for_terminal(line.data[: 4 * TEXT_MAX].decode("utf-8", "replace")),
            line.at,
            line.stream == "stderr" or bool(line.dropped),
            line.offset if is_of_one else -1,
        )
        for line in lines
    ]


def for_terminal(text: str) -> str:
    """Reduce program output to one line that is safe for a terminal, keeping its colours."""
    return one_line(strip_controls("\n".join(map(last_state, text.split("\n")))[:TEXT_MAX]).expandtabs())
