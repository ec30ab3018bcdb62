"""The session process, `python -m headworks.session <home> <id> <pid> <start>`. Boot starts it for the client `<pid>`.

    terminal ─► frontend ─► executor ─► builtins, hw commands
                               ▲
    scheduler ─────────────────┘  timers and triggers

A single thread runs the requests one at a time. Timers and triggers end when the user leaves. If this process crashes,
the front end has it restarted, and `state.py` restores them. Started by `headworks/system/processes/sessions.py`.
"""

import asyncio
import os
import signal
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

from headworks.errors import Error
from headworks.foundation import files
from headworks.host.clock import Clock
from headworks.host.process_log import log, log_error
from headworks.session.builtins import Builtins
from headworks.session.command import CommandContext, import_commands
from headworks.session.executor import Executor
from headworks.session.frontend import Frontend, Message
from headworks.session.scheduler import Scheduler
from headworks.session.state import SessionRequest, SessionState
from headworks.session.system_api import SystemClient
lazy from headworks.cli.main import COMMANDS

REFRESH_INTERVAL_S = 60.0
UNPUBLISH_TIMEOUT_S = 0.5  # time allowed for withdrawing published values on exit


class Session:
    """Wires the components of a session together."""

    def __init__(self, home: Path, id: str) -> None:
        self.home, self.id, clock = home, id, Clock.of(home)
        self.api = SystemClient(home)
        self.state = SessionState(home, id, clock)
        self.folder = self.state.folder
        self.builtins, context = Builtins(self.state, clock), CommandContext(str(home))
        self.executor = Executor(self.state, self.builtins, context)
        self.scheduler = Scheduler(home, self.state, self.executor, clock)
        self.frontend = Frontend(context, os.environ.get("HEADWORKS_TOKEN", ""))
        self.builtins.resolve, self.builtins.start_position = self.scheduler.resolve, self.scheduler.start_position
        self.builtins.plans_changed = self.scheduler.plans_changed
        self.builtins.publish = self.publish
        self.executor.on_output, self.executor.on_finished = self.frontend.send_output, self.frontend.send_result
        self.frontend.submit, self.frontend.cancel, self.frontend.names = self.submit, self.executor.cancel, self.names

    def submit(self, id: str, text: str) -> SessionRequest:
        """Queue a line typed by the user."""
        return self.executor.submit(SessionRequest(id, text, "front", self.state.now_s()))

    async def names(self) -> Message:
        """The candidates for tab completion."""
        try:
            units = (await self.api.call("GET", "/v1/units"))["units"]
        except Error:
            units = []
        words = sorted({*self.builtins.names, *(name for group in COMMANDS.values() for name in group)})
        plans = [*self.state.timers, *self.state.triggers]
        names = dict.fromkeys(unit["name"] for unit in units)
        return {
            "names": [*names, *plans, *(f"${name}" for name in self.state.variables)],
            "words": words,
            "plans": len(plans),
        }

    async def publish(self, name: str, value: str | None) -> None:
        """Publish a value, or withdraw it if `value` is None."""
        full_name = f"sessions/{self.id}/{name}"
        if value is None:
            await self.api.call("DELETE", "/v1/values", name=full_name)
        else:
            await self.api.call("PUT", "/v1/values", {full_name: _parse_scalar(value)})

    async def refresh(self) -> None:
        """Periodically rewrite the state and republish the values, which the platform may have lost."""
        while True:
            self.state.refresh()
            for name, variable in list(self.state.variables.items()):
                if variable["published"]:
                    with suppress(Error):
                        await self.publish(name, str(variable["value"]))
            await asyncio.sleep(REFRESH_INTERVAL_S)

    async def end(self, reason: str) -> None:
        """End the session, removing its timers, triggers and published values."""
        published = [name for name, variable in self.state.variables.items() if variable["published"]]
        self.state.end()
        await self.frontend.close(reason)
        files.remove(self.folder / "sock")
        files.replace(self.folder / "ended", f"{reason}\n".encode(), durable=False)
        with suppress(Error, TimeoutError):
            async with asyncio.timeout(UNPUBLISH_TIMEOUT_S):
                for name in published:
                    await self.publish(name, None)
        self.state.close()


def _parse_scalar(text: str) -> float | int | str:
    for kind in (int, float):
        with suppress(ValueError):
            return kind(text)
    return text


async def main(home: Path, id: str, pid: int, start_ticks: int) -> None:
    """Run a session until the user leaves or boot sends SIGTERM."""
    session = Session(home, id)
    asyncio.get_running_loop().add_signal_handler(
        signal.SIGTERM, session.frontend.announce_end, "the platform is shutting down"
    )
    session.frontend.watch(pid, start_ticks)
    server = await session.frontend.listen(session.folder / "sock")
    coroutines = (
        session.executor.run(), session.scheduler.run_timers(), session.scheduler.follow_events(),
        session.scheduler.run_triggers(), session.refresh(),
    )  # fmt: skip
    tasks: list[asyncio.Future[Any]] = [asyncio.ensure_future(coroutine) for coroutine in coroutines]
    import_commands()
    await asyncio.wait({session.frontend.ended, *tasks}, return_when=asyncio.FIRST_COMPLETED)
    server.close()
    for task in tasks:
        task.cancel()
    results = await asyncio.gather(*tasks, return_exceptions=True)
    for error in results:
        if isinstance(error, Exception):  # a component crashed; the front end restarts the session
            log_error(error)
            sys.exit(1)
    await session.end(session.frontend.ended.result())


if __name__ == "__main__":
    if len(sys.argv) != 5:
        sys.exit("usage: python -m headworks.session <home> <id> <pid> <start>")
    try:
        asyncio.run(main(Path(sys.argv[1]), sys.argv[2], int(sys.argv[3]), int(sys.argv[4])))
    except Error as error:
        log(str(error))
        sys.exit(1)
