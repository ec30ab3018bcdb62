"""An asyncio loop that supports both `add_reader` and subprocesses. On Windows, each standard loop lacks one."""

import sys

if sys.platform == "win32":
    from headworks.native.windows.event_loop import new_loop, run
else:
    from asyncio import new_event_loop as new_loop
    from asyncio import run

__all__ = ["new_loop", "run"]
