"""Runs the requests of the user, timers and triggers, one at a time.

A request is recorded when it is queued, started and finished. Only requests change a session, and they never overlap,
so variables need no locks. The queue is bounded, and a timer does not add a request while its last one is still queued.

Next: `builtins.py` (built-in commands), `command.py` (all others).
"""

import asyncio
from collections import deque
from collections.abc import Callable

import msgspec

from headworks.errors import Error, Refused
from headworks.host.process_log import log_error
from headworks.model.state import request_chain
from headworks.session.builtins import Builtins
from headworks.session.command import Command, CommandContext
from headworks.session.grammar import Do, command_of, parse
from headworks.session.state import RESULT_CHARS_MAX, SessionRequest, SessionState

QUEUED_MAX = 500
EXIT_USAGE = 2  # exit status for a usage error
FRONT = "front"  # the user at the terminal
REPORT_WAIT_AFTER_S = 1.0
PLANNED_S_MAX = 60.0  # timeout for timer and trigger requests, so that they cannot starve others


class Executor:
    """Runs the requests of one session. Calls `on_output(request, stream, text)` with their output, and `over(request)`
    on completion.
    """

    def __init__(self, state: SessionState, builtins: Builtins, context: CommandContext) -> None:
        self.on_output: Callable[[SessionRequest, str, str], None] = lambda request, stream, text: None
        self.on_finished: Callable[[SessionRequest], None] = lambda request: None
        self._state, self._builtins, self._context = state, builtins, context
        self._queue: deque[str] = deque(queued.id for queued in state.requests.values() if queued.status == "waiting")
        self._enqueued = asyncio.Event()
        self._running: tuple[str, Command] | None = None
        self._tail = ""

    def submit(self, request: SessionRequest) -> SessionRequest:
        """Queue a request. If its ID is already known, return the existing request instead."""
        existing: SessionRequest | None = self._state.requests.get(request.id)
        if existing is not None:
            return existing
        if request.ttl < 0:
            cause = f"request chain limit reached after {len(request.ancestors)} requests"
            now = self._state.now_s()
            request = msgspec.structs.replace(request, status="failed", result=cause, ended_at=now)
        elif len(self._queue) >= QUEUED_MAX:
            raise Refused(f"cannot accept another request: {QUEUED_MAX} are already queued")
        self._state.put_request(request)
        if request.is_over:
            self.on_finished(request)
        else:
            self._queue.append(request.id)
            self._enqueued.set()
            if request.by == FRONT:
                asyncio.get_running_loop().call_later(REPORT_WAIT_AFTER_S, self._report_wait, request)
        return request

    def _report_wait(self, request: SessionRequest) -> None:
        """Show a waiting user which request is blocking theirs."""
        if request.id in self._queue and self._running is not None:
            running = self._state.requests[self._running[0]]
            self.on_output(request, "err", f"waiting for `{running.do}`, started by {running.by} (Ctrl-C cancels it)\n")

    def waits(self, by: str) -> bool:
        """Whether this timer or trigger has a queued request."""
        return any(self._state.requests[id].by == by for id in self._queue)

    def cancel(self) -> None:
        """Cancel the user's running and queued requests. If they are waiting for a timer's or trigger's command, cancel
        only that command.
        """
        waiting = [id for id in self._queue if self._state.requests[id].by == FRONT]
        is_automatic = self._running is not None and self._state.requests[self._running[0]].by != FRONT
        for id in waiting if not is_automatic else ():
            self._queue.remove(id)
            self._finish(self._state.requests[id], 130, "cancelled")
        if self._running is not None and (waiting or not is_automatic):
            self._running[1].cancel()

    async def run(self) -> None:
        """Process the queue until cancelled."""
        while True:
            while not self._queue:
                self._enqueued.clear()
                await self._enqueued.wait()
            await self._start(self._state.requests[self._queue.popleft()])

    async def _start(self, request: SessionRequest) -> None:
        request = msgspec.structs.replace(request, status="open", began_at=self._state.now_s())
        self._state.put_request(request)
        self._tail = ""
        code, reason = 1, ""
        try:
            code, reason = await self._execute(request)
        except Error as error:
            code = error.exit_code
            self._output(request, "err", f"{error.message}\n" + (f"  {error.hint}\n" if error.hint else ""))
        except Exception as error:  # the other requests continue
            log_error(error)
            self._output(request, "err", f"cannot run the command: {error!r}\n")
        self._finish(self._state.requests[request.id], code, reason)

    def _finish(self, request: SessionRequest, code: int, reason: str) -> None:
        result = "\n".join(part for part in (self._tail.strip("\n"), reason) if part)[-RESULT_CHARS_MAX:]
        request = msgspec.structs.replace(
            request, status="failed" if code else "done", code=code, result=result, ended_at=self._state.now_s()
        )
        self._state.put_request(request)
        self.on_finished(request)

    def _output(self, request: SessionRequest, stream: str, text: str) -> None:
        self._tail = (self._tail + text)[-RESULT_CHARS_MAX:]
        self.on_output(request, stream, text)

    async def _execute(self, request: SessionRequest) -> tuple[int, str]:
        """Execute a request. Returns its exit status, and a reason if it timed out."""
        line = parse(request.do)
        if not isinstance(line, Do) or self._builtins.is_builtin(line.text):
            self._output(request, "out", await self._builtins.do(line))
            return 0, ""
        text, hint = command_of(line.text, self._state.values())
        chain = {"HEADWORKS_REQUEST": request_chain(request.id, request.ttl, request.ancestors)}
        variables = self._state.values() if text.startswith("!") else {}

        def on_line(stream: str, text: str) -> None:
            self._output(request, stream, text)

        command = Command(text, self._context, {**variables, **chain}, on_line)
        self._running = (request.id, command)
        try:
            code = await command.wait(request.deadline_s)
        finally:
            self._running = None
        if code is None:
            return 124, f"timed out after {request.deadline_s:g} s"
        if hint and code == EXIT_USAGE:
            self._output(request, "err", f"  {hint}\n")
        return code, ""
