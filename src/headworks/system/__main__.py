"""The system process: `python -m headworks.system <home>`. Boot starts it, and starts it again whenever it ends.

It can be killed at any moment: the state is in the store, and boot owns the running processes. A new system process
reads the store, compares it with the processes that boot reports, and continues. Read next: `loop/loop.py` (what it
does), `assemble.py` (its parts), `api/application.py` (how it answers requests).
"""

from __future__ import annotations

import gc

if __name__ == "__main__":
    gc.disable()  # modules leave hardly any garbage, and the first unit waits for them

import asyncio
import ctypes
import importlib
import os
import resource
import signal
import sys
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path

from headworks import GARBAGE_OBJECTS
from headworks.core.turn import step
from headworks.errors import Error
from headworks.home import Layout
from headworks.host import installed_code
from headworks.host.launcher import REHEARSAL
from headworks.host.process_log import log, log_error
from headworks.model.state import State
from headworks.sd_notify import Notify
from headworks.system.assemble import assemble, start
from headworks.system.context import SystemContext
from headworks.system.loop.loop import run
from headworks.system.loop.tasks import start_task
from headworks.system.startup.next_config import wait_for_next_config
from headworks.system.startup.predecessor import replace_predecessor
from headworks.system.triggers.time_zone_updates import watch_rules

OPEN_FILES_MAX = 65_536
M_ARENA_MAX = -8  # of glibc's mallopt
LAST_WORDS_S = 3.0  # in a shutdown, to record how the last runs ended
LOOK_S_MAX = 5.0  # if boot does not answer, the API serves the old state and says so
FIRST_STARTS_S = 0.03  # the first starts have the interpreter alone: beside an import, each of their steps waits 5 ms


def raise_limit() -> None:
    """Each unit may keep a connection, which is more than the 1024 open files that a process begins with."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = OPEN_FILES_MAX if hard == resource.RLIM_INFINITY else min(hard, OPEN_FILES_MAX)
    if soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


def use_one_arena() -> None:
    """glibc gives each thread a heap of its own. Python's threads take turns anyway, so that only costs memory."""
    with suppress(AttributeError):  # another C library
        ctypes.CDLL(None).mallopt(M_ARENA_MAX, 1)


def leave(context: SystemContext, turning: asyncio.Task[State]) -> None:
    """End now. In a shutdown, first wait until the loop has recorded the ends of all runs."""
    wait_s = LAST_WORDS_S if context.controller.state.shutting_down else 0.0
    asyncio.get_running_loop().call_later(wait_s, turning.cancel)


async def open_api(context: SystemContext, closing: AsyncExitStack) -> None:
    """Add what no start depends on. Its modules take a while to import: units start meanwhile, and their calls wait."""
    await context.controller.effects.finish(FIRST_STARTS_S)
    imported = asyncio.ensure_future(asyncio.to_thread(importlib.import_module, "headworks.system.serving"))
    await wait_for_next_config(context, imported)
    await imported
    from headworks.system.cleanup.after_rollout import AfterRollout
    from headworks.system.serving import serve, server_for_nodes, start_observers, with_observers

    whole = with_observers(context, closing)
    start_observers(whole, closing)
    await serve(whole, closing)
    await context.nodes.start(partial(server_for_nodes, whole))
    closing.push_async_callback(context.nodes.close)
    whole.replicas.wake.set()
    closing.callback(start_task(AfterRollout(context).follow()).cancel)


async def main(home: Path) -> None:
    """Read the state, connect the parts, run the loop, serve the API. The stack closes everything in reverse order."""
    raise_limit()
    use_one_arena()
    notify = Notify()
    await replace_predecessor(home)
    async with AsyncExitStack() as closing:
        context = await assemble(home, closing)
        await start(context, closing)
        turning = asyncio.create_task(run(context.controller, context.controller.state))
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, partial(leave, context, turning))
        with suppress(TimeoutError):  # answers should show the current state, not that of the previous process
            async with asyncio.timeout(LOOK_S_MAX):
                await context.controller.first_turn_done.wait()
        await open_api(context, closing)
        notify.send("READY=1")
        folder = home / Layout.SYSTEM_FOLDER
        start_task(asyncio.to_thread(installed_code.record, folder, installed_code.EVERYTHING, str(os.getpid())))
        start_task(context.version.follow(context.controller, context.boot_connection, context.store.limits.format))
        notify.pulse(asyncio.get_running_loop().call_later)
        closing.callback(notify.end)
        closing.callback(
            start_task(watch_rules(lambda: context.controller.state, partial(leave, context, turning))).cancel
        )
        with suppress(asyncio.CancelledError):
            await turning
        context.version.keep_launcher()
        context.version.hand_over()


async def rehearse(home: Path) -> None:
    """`hw upgrade` tries this version with a copy of the state: load all, take one turn in thought, serve the API."""
    from headworks.system.serving import serve, with_observers

    async with AsyncExitStack() as closing:
        context = await assemble(home, closing)
        step(context.controller.state, [], context.clock.now())
        await serve(with_observers(context, closing), closing)
        Notify().send("READY=1")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: python -m headworks.system <home>")
    gc.freeze()  # later collections pass over the modules
    gc.set_threshold(GARBAGE_OBJECTS)
    gc.enable()
    try:
        asyncio.run((rehearse if REHEARSAL in os.environ else main)(Path(sys.argv[1]).absolute()))
    except Error as error:  # an expected error needs no traceback; boot tries again
        log(str(error))
        sys.exit(1)
    except Exception as error:
        log_error(error)
        sys.exit(1)
    os._exit(0)  # everything is closed and the next process waits; Python would take a while to free the memory
