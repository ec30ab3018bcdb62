"""Keeps pyarrow, which takes about 40 MB, out of a stage that rarely writes a file.

Until something has imported pyarrow, each function of `file_contents.py` runs in a child process. The child only turns
bytes into bytes. The stage itself holds the locks and writes the files, so the child can be killed at any point.
If the child fails for any reason, the stage calls the function itself, which also raises the proper error.
"""

import logging
import os
import pickle
import subprocess
import sys
import threading
from collections.abc import Sequence
from functools import lru_cache
from importlib import import_module
from typing import Any, cast

from headworks import __version__
from headworks.history.files.original_files import Encoded, Footer, RecordBuffer
from headworks.native.inherited_files import take_stdin
from headworks.native.programs import popen

CONTENTS_MODULE = "headworks.history.files.file_contents"
CHILD_S_MAX = 120.0
CACHED_FOOTERS_MAX = 16


def has_arrow() -> bool:
    """Whether this process has paid for pyarrow already."""
    return "pyarrow" in sys.modules


def keep_arrow() -> None:
    """Import pyarrow, because a child for each file would cost too much CPU time."""
    import_module(CONTENTS_MODULE)


def exit_with_parent() -> None:
    """For a child that changes files: exit as soon as stdin closes."""

    def watch(lifeline: int) -> None:
        os.read(lifeline, 1)
        os._exit(1)

    threading.Thread(target=watch, args=(take_stdin(),), daemon=True).start()


def read_footer(content: bytes) -> Footer:
    """The footer of a Parquet file. Raises ValueError or OSError."""
    size_bytes = int.from_bytes(content[-8:-4], "little") + 8
    return _decode_footer(content[-size_bytes:])


@lru_cache(maxsize=CACHED_FOOTERS_MAX)  # a stage reads it several times as it starts, and again for each retry
def _decode_footer(tail: bytes) -> Footer:
    return cast(Footer, _call("decode_footer", tail))


def encode_footer(footer: Footer) -> bytes:
    """A Parquet file without rows."""
    return cast(bytes, _call("encode_footer", footer))


def encode_files(buffers: Sequence[RecordBuffer], footer: Footer) -> Encoded:
    """A Parquet file for each buffer. `footer` has the columns so far, and the metadata of the new files."""
    return cast(Encoded, _call("encode_files", buffers, footer))


def _call(function: str, *arguments: Any) -> Any:
    if not has_arrow():
        try:
            return pickle.loads(_child_output(pickle.dumps((function, arguments))))
        except Exception as error:
            logging.getLogger("headworks").debug("cannot run pyarrow in a child process: %s", error)
    return getattr(import_module(CONTENTS_MODULE), function)(*arguments)


def _child_output(request: bytes) -> bytes:
    command, pipe = [sys.executable, "-P", "-m", CONTENTS_MODULE, __version__], subprocess.PIPE
    with popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL) as process:
        try:
            output, _ = process.communicate(request, timeout=CHILD_S_MAX)
        finally:
            process.kill()
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, command)
    return cast(bytes, output)
