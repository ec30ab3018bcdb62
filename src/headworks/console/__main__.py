"""The console process: `python -m headworks.console HOME [SETTINGS]`, supervised by `system/processes/console.py`.

It is safe to kill at any time: open pages reconnect, and nothing else is affected.
"""

import asyncio
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec

from headworks.client import Client
from headworks.console.application import Application
from headworks.console.guard import Guard, OwnHosts
from headworks.console.query_process import serve_queries
from headworks.console.server import Server, listen
from headworks.console.settings import Settings
from headworks.errors import Error
from headworks.foundation.addresses import bracket_ipv6
from headworks.foundation.sd_notify import Notify
from headworks.native import IS_LINUX, event_loop
from headworks.native.signals import on_stop_in_loop

OUTAGE_S = 10.0  # how long to wait for a system process that is being replaced
THREADS = 64  # concurrent API calls; some block until a request completes


async def main(home: Path, settings: Settings) -> None:
    """Serve until SIGTERM."""
    notify, end = Notify(), asyncio.Event()
    loop = asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(THREADS, "calls"))
    on_stop_in_loop(loop, end.set)
    listener = listen(home, settings.listen)
    host, port = listener.getsockname()[:2]
    hosts = OwnHosts(settings, bracket_ipv6(host), port)
    application = Application(Client(home, away_s=OUTAGE_S), settings)
    server = Server(Guard(application.asgi(), settings, hosts))
    await server.listen(listener)
    queries = asyncio.create_task(serve_queries(home)) if IS_LINUX else None
    notify.send("READY=1")
    notify.pulse(loop.call_later)
    await end.wait()
    notify.end()
    if queries is not None:
        queries.cancel()
    await server.close()


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit("usage: python -m headworks.console HOME [SETTINGS]")
    try:
        given = msgspec.json.decode(sys.argv[2] if len(sys.argv) == 3 else "{}", type=Settings)
        event_loop.run(main(Path(sys.argv[1]).absolute(), given))
    except Error as error:  # an expected error needs no traceback; the process is restarted
        print(error, file=sys.stderr, flush=True)
        sys.exit(1)
    os._exit(0)
