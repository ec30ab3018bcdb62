"""Code shared by the station's programs: the data directory, logging and sd_notify.

The programs are crash-only: they have no shutdown code, can be killed at any time, and recover from the data on disk.
"""

import os
import signal
import socket
import sys
from pathlib import Path


def begin() -> Path:
    """Initialise the program and return its data directory (STATION_DATA, or a local one when run by hand)."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # Ctrl-C ends a program without a traceback
    folder = Path(os.environ.get("STATION_DATA") or "station-data")
    folder.mkdir(parents=True, exist_ok=True)
    return folder


def say(text: str) -> None:
    """Write a line to stdout, unbuffered."""
    print(text, flush=True)


def complain(text: str) -> None:
    """Write a line to stderr, unbuffered."""
    print(text, file=sys.stderr, flush=True)


def tell_platform(state: str) -> None:
    """Send `READY=1`, `WATCHDOG=1` or `STATUS=…` with the sd_notify protocol. Does nothing without a supervisor."""
    address = os.environ.get("NOTIFY_SOCKET")
    if not address:
        return
    if address.startswith("@"):
        address = "\0" + address[1:]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
        try:
            sender.sendto(state.encode(), address)
        except OSError as error:
            complain(f"cannot send {state!r} to the supervisor: {error}")
