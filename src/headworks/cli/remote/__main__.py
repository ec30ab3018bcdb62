"""The forced command of a grant. Arguments: the home and the credential. See `host/forced_command.py`."""

import gc
import sys
from pathlib import Path

from headworks import GARBAGE_OBJECTS
from headworks.cli.entry_point import exiting_quickly
lazy from headworks.cli.remote.server import serve_grant

if __name__ == "__main__":
    gc.set_threshold(10 * GARBAGE_OBJECTS)
    with exiting_quickly():
        serve_grant(Path(sys.argv[1]), sys.argv[2])
