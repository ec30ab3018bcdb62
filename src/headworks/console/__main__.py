"""The console process: `python -m headworks.console HOME [SETTINGS]`. Boot starts it, see
`system/processes/console.py`.

It can be killed at any moment: open pages connect again, and nothing else is affected.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec

from headworks.addresses import bracketed
from headworks.client import Client
from headworks.console.application import Application
from headworks.console.guard import Guard, OwnHosts
from headworks.console.server import Server, listen
from headworks.console.settings import Settings
from headworks.errors import Error
from headworks.sd_notify import Notify

AWAY_S = 10.0  # a system process that is being replaced is waited for so long
THREADS = 64  # calls of the platform at the same time: some wait until a request is over


async def main(home: Path, settings: Settings) -> None:
    """Serve until SIGTERM."""
    notify, end = Notify(), asyncio.Event()
    loop = asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(THREADS, "calls"))
    loop.add_signal_handler(signal.SIGTERM, end.set)
    listener = listen(home, settings.listen)
    host, port = listener.getsockname()[:2]
    hosts = OwnHosts(settings, bracketed(host), port)
    application = Application(Client(home, away_s=AWAY_S), settings)
    server = Server(Guard(application.asgi(), settings, hosts))
    await server.listen(listener)
    notify.send("READY=1")
    notify.pulse(loop.call_later)
    await end.wait()
    notify.end()
    await server.close()


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit("usage: python -m headworks.console HOME [SETTINGS]")
    try:
        given = msgspec.json.decode(sys.argv[2] if len(sys.argv) == 3 else "{}", type=Settings)
        asyncio.run(main(Path(sys.argv[1]).absolute(), given))
    except Error as error:  # an expected error needs no traceback; boot tries again
        print(error, file=sys.stderr, flush=True)
        sys.exit(1)
    os._exit(0)
