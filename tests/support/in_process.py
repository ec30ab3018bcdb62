"""The real control loop and API in a thread of the test process, for tests of rendering and validation.

    with site(in_process=True) as here:          # or `running_in_process()`
        here.up()
        assert "sleeper" in here.hw("ps").out

Most of the cost of a platform is importing the system process, which this pays only once. Boot, units and sockets are
real, but boot supervises a placeholder. Tests that kill, replace or inspect the system process, or depend on its
environment, need an ordinary platform. PROGRAM_STARTS=all, as in the nightly run, gives one to every test.
"""

import asyncio
import os
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, contextmanager
from pathlib import Path

from headworks.home import Layout
from headworks.host import installed_code
from headworks.host.boot_process import install_boot, start_boot, stop_boot
from headworks.host.processes import pid_file_content
from support.waiting import EVERY_LATER_S, wait_for

IS_ENABLED = os.environ.get("PROGRAM_STARTS") != "all"
NO_WATCHDOG_S = 86_400.0
PLACEHOLDER = """
import os, signal, socket
socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b"READY=1", os.environ["NOTIFY_SOCKET"])
signal.pause()
"""


@contextmanager
def system_thread(home: Path) -> Iterator[None]:
    """Run a platform until the block exits or `hw down` stops it. An error of the thread is raised at the end."""
    home.mkdir(mode=0o700, exist_ok=True)
    install_boot(home, [sys.executable, "-IS", "-c", PLACEHOLDER], {}, watchdog_s=NO_WATCHDOG_S)
    start_boot(home)
    is_serving = threading.Event()
    must_stop = threading.Event()
    with ThreadPoolExecutor(thread_name_prefix="system") as threads:
        system = threads.submit(asyncio.run, _serve(home, is_serving, must_stop))
        try:
            wait_for(lambda: is_serving.is_set() or system.done(), "the API")
            if system.done():
                system.result()
            yield
        finally:
            try:
                stop_boot(home)
            finally:
                must_stop.set()
            system.result()


async def _serve(home: Path, is_serving: threading.Event, must_stop: threading.Event) -> None:
    from headworks.system.__main__ import open_api
    from headworks.system.assemble import assemble, start
    from headworks.system.loop.loop import run

    async with AsyncExitStack() as closing:
        context = await assemble(home, closing)
        await start(context, closing)
        loop = asyncio.create_task(run(context.controller, context.controller.state))
        closing.callback(loop.cancel)
        await context.controller.first_turn_done.wait()
        placeholder_pid = context.boot_connection.hello["system"]["pid"]
        directory = home / Layout.SYSTEM_FOLDER
        (directory / "pid").write_bytes(pid_file_content(placeholder_pid))  # nothing may signal the test process
        installed_code.record(directory, installed_code.EVERYTHING, str(placeholder_pid))
        await open_api(context, closing)
        is_serving.set()
        while not (loop.done() or must_stop.is_set()):
            await asyncio.wait([loop], timeout=EVERY_LATER_S)
        if loop.done():
            loop.result()
