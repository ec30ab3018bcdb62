"""Notification of changes in directories: inotify on Linux, polling elsewhere.

    watcher.watch(directory)    report new files and writes; with `touched=True`, also removals and `os.utime`
    watcher.fd                  readable when there are changes
    watcher.read()              the numbers, as returned by `watch`, of the changed directories; -1 means all

An event is only a hint to check the files, so lost or duplicate events are harmless. Used for unit output, data
triggers and dropped archives.
"""

import os
from typing import TYPE_CHECKING

from headworks.native import IS_LINUX, IS_WINDOWS

if not TYPE_CHECKING and IS_LINUX:
    from headworks.native.linux.file_changes import Inotify as DirectoryWatcher
else:
    from headworks.native.polled_directories import PolledDirectories as DirectoryWatcher

__all__ = ["DirectoryWatcher", "changed_at"]


def changed_at(status: os.stat_result) -> float:
    """When a file last changed. On Windows, `st_ctime` is its creation time."""
    return max(status.st_ctime, status.st_mtime) if IS_WINDOWS else status.st_ctime
