"""Entry point of the system process: `python -m headworks.system <home>`. Boot starts and restarts it.

It is safe to kill at any time: the state is in the store, and boot owns the running processes. A new system process
loads the state, reconciles it with the processes that boot reports, and continues. Read next: `loop/loop.py` (the
control loop), `assemble.py` (the components), `api/application.py` (request handling).
"""

import gc

if __name__ == "__main__":
    gc.disable()  # imports create little garbage, and collections would delay the first unit

import asyncio
import importlib
import os
import subprocess
import sys
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path

from headworks import GARBAGE_OBJECTS
from headworks.core.turn import step
from headworks.errors import Error
from headworks.foundation.sd_notify import Notify
from headworks.home import Layout
from headworks.host import installed_code
from headworks.host.launcher import REHEARSAL
from headworks.host.process_log import log, log_error
from headworks.model.state import State
from headworks.native import event_loop
from headworks.native.limits import open_files_limits, set_open_files_limit
from headworks.native.memory import use_one_arena
from headworks.native.signals import on_stop_in_loop
from headworks.native.timed_waits import use_monotonic_waits
from headworks.system.assemble import assemble, start
from headworks.system.context import SystemContext
from headworks.system.loop.loop import run
from headworks.system.loop.tasks import start_task
from headworks.system.scheduling.time_zone_updates import watch_rules
from headworks.system.startup.next_config import wait_for_next_config
from headworks.system.startup.predecessor import replace_predecessor
lazy from headworks.system.cleanup.after_rollout import AfterRollout
lazy from headworks.system.serving import serve, server_for_nodes, start_observers, with_observers

OPEN_FILES_MAX = 65_536
FINAL_COMMIT_S = 3.0  # time to record the last exits during a shutdown
CHECK_S_MAX = 30.0  # half of the time that `hw self-update` allows for a test start
BOOT_WAIT_S_MAX = 5.0  # if boot does not respond, the API serves the old state and marks it as such
FIRST_STARTS_S = 0.03  # head start for the first spawns: a concurrent import costs each of their steps 5 ms for the GIL


def raise_open_file_limit() -> None:
    """Raise the open file limit. Each unit may hold a connection, so the default of 1024 is too low."""
    soft, hard = open_files_limits()
    limit = min(hard, OPEN_FILES_MAX)
    if soft < limit:
        set_open_files_limit(limit)


def leave(context: SystemContext, loop_task: asyncio.Task[State]) -> None:
    """Cancel the loop. During a shutdown, first give it time to record the exits of all runs."""
    wait_s = FINAL_COMMIT_S if context.controller.state.shutting_down else 0.0
    asyncio.get_running_loop().call_later(wait_s, loop_task.cancel)


async def open_api(context: SystemContext, closing: AsyncExitStack) -> None:
    """Start the API and the observers. While their slow imports run, units start and their requests are queued."""
    await context.controller.effects.finish(FIRST_STARTS_S)
    imported = asyncio.ensure_future(asyncio.to_thread(importlib.import_module, "headworks.system.serving"))
    await wait_for_next_config(context, imported)
    await imported
    api_context = with_observers(context, closing)
    start_observers(api_context, closing)
    await serve(api_context, closing)
    await context.nodes.start(partial(server_for_nodes, api_context))
    closing.push_async_callback(context.nodes.close)
    api_context.replicas.wake.set()
    closing.callback(start_task(AfterRollout(context).follow()).cancel)


async def main(home: Path) -> None:
    """Load the state, run the loop and serve the API. The exit stack closes the components in reverse order."""
    raise_open_file_limit()
    use_one_arena()
    use_monotonic_waits()
    notify = Notify()
    await replace_predecessor(home)
    async with AsyncExitStack() as closing:
        context = await assemble(home, closing)
        await start(context, closing)
        loop_task = asyncio.create_task(run(context.controller, context.controller.state))
        on_stop_in_loop(asyncio.get_running_loop(), partial(leave, context, loop_task))
        with suppress(TimeoutError):  # responses should show the current state, not that of the previous process
            async with asyncio.timeout(BOOT_WAIT_S_MAX):
                await context.controller.first_turn_done.wait()
        await open_api(context, closing)
        notify.send("READY=1")
        directory = home / Layout.SYSTEM_FOLDER
        start_task(asyncio.to_thread(installed_code.record, directory, installed_code.EVERYTHING, str(os.getpid())))
        start_task(context.version.follow(context.controller, context.boot_connection, context.store.limits.format))
        notify.pulse(asyncio.get_running_loop().call_later)
        closing.callback(notify.end)
        closing.callback(
            start_task(watch_rules(lambda: context.controller.state, partial(leave, context, loop_task))).cancel
        )
        with suppress(asyncio.CancelledError):
            await loop_task
        context.version.keep_launcher()


async def rehearse(home: Path) -> None:
    """Dry run for `hw self-update` on a copy of the state: load everything, compute one turn and serve the API."""
    check_update_path(home)
    async with AsyncExitStack() as closing:
        context = await assemble(home, closing)
        step(context.controller.state, [], context.clock.now())
        await serve(with_observers(context, closing), closing)
        Notify().send("READY=1")


def check_update_path(home: Path) -> None:
    """Raise Error if the platform is too old for this update. Its own `hw self-update` cannot know that."""
    argv = [sys.executable, "-m", "headworks.operations.self_update.update_path", str(home)]
    with suppress(OSError, subprocess.TimeoutExpired):
        result = subprocess.run(argv, timeout=CHECK_S_MAX, stdout=subprocess.PIPE, text=True, check=False)
        if result.stdout:
            raise Error(result.stdout)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: python -m headworks.system <home>")
    gc.freeze()  # exclude the modules from later collections
    gc.set_threshold(GARBAGE_OBJECTS)
    gc.enable()
    try:
        event_loop.run((rehearse if REHEARSAL in os.environ else main)(Path(sys.argv[1]).absolute()))
    except Error as error:  # an expected error needs no traceback; boot retries
        log(str(error))
        sys.exit(1)
    except Exception as error:
        log_error(error)
        sys.exit(1)
    os._exit(0)  # everything is closed; skip the interpreter's slow teardown, which would delay the next process
