"""The console's web server and listening socket.

Read next: `headworks/foundation/http_server.py`, which it shares with the system process.
"""

import socket
from contextlib import suppress
from pathlib import Path
from typing import Any

from headworks.errors import Refused, Unavailable
from headworks.foundation import files
from headworks.foundation.addresses import bracket_ipv6
from headworks.foundation.http_server import HttpServer
from headworks.foundation.listening import listen_on
from headworks.home import Layout

LOOPBACK_HOST = "127.0.0.1"
PORT_FIRST, PORTS = 8470, 500  # a machine's first platform usually gets the first port
CONNECTIONS_MAX = 1000
MESSAGE_BYTES_MAX = 4096  # tabs send only short messages


def listen(home: Path, address: str) -> socket.socket:
    """Listen on `address` (HOST:PORT), or else on loopback, preferring the port that this home used before.

    The address is saved for `hw console`.
    """
    if address:
        host, _, port = address.rpartition(":")
        if not host or not port.isdecimal() or not 0 < int(port) < 65536:
            raise Refused(f"cannot listen on {address!r}", hint="use `listen: HOST:PORT`, such as 127.0.0.1:8470")
        listener = listen_on(host.strip("[]"), int(port), "console")
    else:
        listener = _bind_any(home)
    bound = listener.getsockname()
    host = bracket_ipv6(bound[0])
    files.replace(home / Layout.CONSOLE_ADDRESS, f"{host}:{bound[1]}\n".encode(), durable=True)
    return listener


def _bind_any(home: Path) -> socket.socket:
    previous_port = 0
    with suppress(OSError, ValueError):
        previous_port = int((home / Layout.CONSOLE_ADDRESS).read_text().rpartition(":")[2])
    for port in [*([previous_port] if previous_port else []), *range(PORT_FIRST, PORT_FIRST + PORTS)]:
        try:
            return listen_on(LOOPBACK_HOST, port, "console")
        except Unavailable as error:
            if error.code != "port_taken":
                raise
    raise Unavailable(
        f"cannot find a free port on {LOOPBACK_HOST}", hint="choose a port with `console: {listen: HOST:PORT}`"
    )


class Server(HttpServer):
    """Serves the console on an already bound socket."""

    def __init__(self, app: Any) -> None:
        super().__init__(
            app, limit_concurrency=CONNECTIONS_MAX, ws_max_size=MESSAGE_BYTES_MAX, ws_per_message_deflate=True
        )
