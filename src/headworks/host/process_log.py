"""Logging to stderr. If the disk is full, the line is dropped and the process continues."""

import os
import time
import traceback

STDERR = 2


def log(text: str) -> None:
    """Write a timestamped line to stderr."""
    line = f"{time.strftime('%Y-%m-%d %H:%M:%S')} {text}\n".encode("utf-8", "replace")
    try:
        os.write(STDERR, line)
    except OSError:
        pass


def log_error(error: BaseException) -> None:
    """Write an unexpected error with its traceback."""
    log("".join(traceback.format_exception(error)).rstrip())
