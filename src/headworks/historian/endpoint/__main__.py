"""The endpoint's process: `python -m headworks.historian.endpoint HOME SETTINGS ZONE`. Safe to kill at any time."""

import asyncio
import os
import sys
from pathlib import Path

import msgspec

from headworks.errors import Error
from headworks.foundation.listening import listen_on
from headworks.foundation.sd_notify import Notify
from headworks.historian.endpoint.pool import Pool
from headworks.historian.endpoint.server import Server
from headworks.home import Layout
from headworks.model.specs import SqlSpec
from headworks.native import event_loop
from headworks.native.signals import on_stop_in_loop


async def main(home: Path, spec: SqlSpec, zone: str) -> None:
    """Serve until SIGTERM, which also ends the workers."""
    notify, loop = Notify(), asyncio.get_running_loop()
    on_stop_in_loop(loop, lambda: os._exit(0))
    host, _, port = spec.listen.rpartition(":")
    listener = listen_on(host.strip("[]"), int(port), "sql")
    pool = Pool(home, home / Layout.SQL_SCRATCH)
    notify.send("READY=1")
    notify.pulse(loop.call_later)
    await Server(home, spec, zone, pool).serve(listener)


if __name__ == "__main__":
    try:
        event_loop.run(main(Path(sys.argv[1]), msgspec.json.decode(sys.argv[2], type=SqlSpec), sys.argv[3]))
    except Error as error:
        sys.exit(str(error))
