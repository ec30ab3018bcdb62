"""Serves the steps of one stage over stdin and stdout; see `messages.py`."""

import os
import signal
import threading
import time
from functools import cache, partial
from queue import SimpleQueue

import msgspec

from headworks.errors import Error
from headworks.model.stage.specs import STAGE_VARIABLE
from headworks.native.clocks import reload_time_zone
from headworks.native.inherited_files import take_stdin
from headworks.native.timed_waits import use_monotonic_waits
from headworks.stage.recompute.messages import Job, Response, StepRequest
from headworks.stage.recompute.steps import StageSteps
from headworks.stage.running import tune_garbage_collector

PROGRESS_S = 2.0


class Responses:
    """Takes over stdout. The output of plugins goes to stderr instead."""

    def __init__(self) -> None:
        self._file = os.fdopen(os.dup(1), "wb")
        os.dup2(2, 1)
        self.quiet_since = time.monotonic()

    def send(self, response: Response) -> None:
        """Write one line."""
        self._file.write(msgspec.json.encode(response) + b"\n")
        self._file.flush()
        self.quiet_since = time.monotonic()

    def progress(self, text: str) -> None:
        """Report progress, at most every `PROGRESS_S`."""
        if time.monotonic() - self.quiet_since > PROGRESS_S:
            self.send(Response(progress=text))


def _read_lines(lines: SimpleQueue[bytes]) -> None:
    """The process must not outlive the command, whose lock excludes other recomputes."""
    with os.fdopen(take_stdin(), "rb") as stdin:
        for line in stdin:
            lines.put(line)
    os._exit(0)


def main() -> None:
    """Run until stdin is closed."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    os.environ.pop(STAGE_VARIABLE, None)  # programs and plugins do not get its credentials
    reload_time_zone()
    tune_garbage_collector()
    use_monotonic_waits()
    responses, lines = Responses(), SimpleQueue[bytes]()
    threading.Thread(target=_read_lines, args=(lines,), daemon=True).start()
    steps = cache(partial(StageSteps, msgspec.json.decode(lines.get(), type=Job), responses.progress))
    while True:
        request = msgspec.json.decode(lines.get(), type=StepRequest)
        responses.quiet_since = time.monotonic()
        try:
            responses.send(Response(report=steps().run(request)))
        except Error as error:
            responses.send(Response(error=error.to_dict()))


if __name__ == "__main__":
    main()
