"""Replaces the previous system process with minimal downtime.

Most of a system process's startup is spent on imports. For `hw debug system restart`, boot therefore starts the new
process while the old one is still serving, and identifies the old one in HEADWORKS_PREDECESSOR. The new process imports
its modules, asks boot to stop the old one, and loads the state once that has exited. Meanwhile, requests queue in the
sockets of `transport/sockets.py`.

Without the variable (the last process was killed, or boot is older) there is nothing to wait for. Called by
`__main__.py`. Boot's side is in `hwboot/system_process.py`.
"""

import asyncio
import os
import time
from importlib import import_module
from pathlib import Path

from headworks.errors import Unavailable
from headworks.host.boot_client_blocking import send_request
from headworks.host.process_exit import wait_for_exit

BOOT_S_MAX = 60.0  # if boot is down for longer, this process exits, and the old one is replaced without overlap
RETRY_S = 0.1
LATER = (  # lazy imports that the first response needs
    "headworks.store.sqlite.engine",
    "headworks.system.api.application",
    "headworks.system.transport.server",
    "headworks.values.embedded",
    "uvicorn.lifespan.off",
)


async def replace_predecessor(home: Path) -> None:
    """Preload modules, then stop the predecessor, if there is one, and wait for its exit."""
    pid, _, start = os.environ.pop("HEADWORKS_PREDECESSOR", "").partition(" ")
    if not pid:
        return
    for name in LATER:
        import_module(name)
    deadline = time.monotonic() + BOOT_S_MAX
    while True:
        try:
            send_request(home, "system", action="replace")
            break
        except Unavailable:
            if time.monotonic() > deadline:
                raise
            await asyncio.sleep(RETRY_S)
    await wait_for_exit(int(pid), int(start))
