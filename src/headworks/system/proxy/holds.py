"""Holds the requests of a stateful service while it has no run.

The router sends them to a socket that never accepts. Closing the socket fails them all before anything has read them,
and the router then repeats each one once through its own socket, which by now leads to the new run. So no request
reaches a service twice. If the system process dies meanwhile, the requests get status 503.
"""

import os
import socket
from collections.abc import Collection
from pathlib import Path

from headworks.foundation import files
from headworks.native.files import open_descriptor
from headworks.nodes.virtual_hosts import BACKLOG, short_name


class RequestHolds:
    """The sockets in `directory`, by unit."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._sockets: dict[str, socket.socket] = {}

    def open(self, units: Collection[str]) -> None:
        """Hold up to `BACKLOG` requests for each unit. Call it before the router sends any."""
        for unit in set(units) - self._sockets.keys():
            path = self._directory / short_name(unit)
            files.remove(path)
            listener, directory = socket.socket(socket.AF_UNIX), open_descriptor(self._directory, os.O_PATH)
            try:
                listener.bind(f"/proc/self/fd/{directory}/{path.name}")  # the full path may be too long
                path.chmod(0o666)
                listener.listen(BACKLOG)
            except OSError:
                listener.close()
                raise
            finally:
                os.close(directory)
            self._sockets[unit] = listener

    def release_except(self, units: Collection[str]) -> None:
        """Release the requests of all other units. Call it once the router no longer holds them."""
        for unit in self._sockets.keys() - units:
            self._sockets.pop(unit).close()
            files.remove(self._directory / short_name(unit))
