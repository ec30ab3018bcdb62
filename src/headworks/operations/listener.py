"""Progress reporting for operations, which print nothing themselves."""

import time
from collections.abc import Callable
from typing import Protocol

from headworks.client import Answer, Client
from headworks.client.responses import LogLines
from headworks.foundation.control_characters import (
    one_line,
)
from headworks.names import instance_of, short, split_node
lazy from headworks.host.output.reader import LogQuery, read_logs
lazy from headworks.host.output.written import wait_for_output

OUTPUT_LINES_MAX = 5  # output lines shown for a failed run
PROGRESS_INTERVAL_S = 3.0
LINE_CHARS_MAX = 500  # characters per line


class Reporter(Protocol):
    """Shows a progress message or a warning to the user."""

    def __call__(self, text: str, colour: str = "", /) -> None: ...


class Listener:
    """Receives the progress of an operation. `show` is called with a message and the name of a colour, or ""."""

    def __init__(self, show: Callable[[str, str], None]) -> None:
        self._show = show

    def step(self, text: str, colour: str = "") -> None:
        """Report progress, a warning or a result."""
        self._show(text, colour)

    def output(self, line: str) -> None:
        """Report a line that a build or test command printed."""
        self._show(f"  {line}", "dim")


def print_output_of(listener: Listener, client: Client, run: str, redact: Callable[[str], str] = str) -> None:
    """Report a run's last lines of output. Raises NotFound if its instance has no output."""
    if "@" in run:
        params: Answer = {"name": instance_of(run), "run": split_node(run)[0], "tail": OUTPUT_LINES_MAX}
        lines = [line["text"] for line in client.fetch(LogLines, "GET", "/v1/logs", node=None, **params)["lines"]]
    else:
        wait_for_output(client.home, run)
        query = LogQuery(tail=OUTPUT_LINES_MAX, run=run, unread=True)
        lines = [line.data.decode("utf-8", "replace") for line in read_logs(client.home, [instance_of(run)], query)]
    if lines:
        listener.step(f"recent output of {short(run)}:")
    for text in lines:
        listener.step(f"  {one_line(redact(text)[:LINE_CHARS_MAX])}")


def state_phrase(state: str) -> str:
    """Return the predicate for a unit's state, as in `web failed` or `web is ready`.

    Unlike `Status.phrase`, this is cheap to import and accepts states from other versions.
    """
    return {"failed": "failed", "backoff": "is in backoff"}.get(state, f"is {state}")


class ThrottledProgress:
    """Reports a line every few seconds, so that a quick operation prints none."""

    def __init__(self, report: Reporter) -> None:
        self._report, self._reported_at, self._last = report, time.monotonic(), ""

    def __call__(self, text: str) -> None:
        """Report the current step if a line is due."""
        if text != self._last and time.monotonic() - self._reported_at >= PROGRESS_INTERVAL_S:
            self._reported_at, self._last = time.monotonic(), text
            self._report(text)
