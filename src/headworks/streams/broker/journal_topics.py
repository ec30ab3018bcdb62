"""Exposes the journals that other processes of the home write as read-only topics.

    runtime.<process>.requests    runtime/<process>/requests     requests to a runtime process; <process> is boot,
    runtime.<process>.data        runtime/<process>/data         system, or sessions.<id> while the session lasts
    events                        runtime/system/data            platform events
    logs                          runtime/units/<app>/<unit>/<instance>/log    a partition for each instance
    store.changes                 runtime/store/changes          store entries changed by users

The names are reserved even if the journals do not exist. New journals are discovered every few seconds.
`runtime/broker/logs` stores the partition number of each instance.
"""

import glob
import os
from pathlib import Path

from headworks.errors import Error
from headworks.foundation import files
from headworks.home import Layout
from headworks.streams.log.segment import base_offsets
lazy from headworks.streams.log.log import Log

DISCOVERY_INTERVAL_MS = 5000
RESERVED = {"events", "logs", "store.changes", "__consumer_offsets", "__transaction_state"}


def is_reserved(name: str) -> bool:
    """Whether clients may not create this topic."""
    return name in RESERVED or name.startswith("runtime.")


class JournalTopics:
    """Discovers journals and mounts them as topics."""

    def __init__(self, log: Log) -> None:
        self._log = log
        self._mounted: dict[str, list[Path]] = {}

    def refresh(self) -> None:
        """Mount new journals and unmount removed ones."""
        journals = self._discover()
        for name in self._mounted.keys() - journals.keys():
            self._log.unmount(name)
            del self._mounted[name]
        for name, directories in journals.items():
            if self._mounted.get(name) != directories:
                try:
                    self._log.mount(name, *directories)
                except Error:  # retry at the next refresh
                    continue
                self._mounted[name] = directories

    def _discover(self) -> dict[str, list[Path]]:
        home, runtime = self._log.home, self._log.home / Layout.RUNTIME
        processes = [runtime / "boot", runtime / "system"]
        processes += [session for session in sorted(runtime.glob("sessions/*")) if not (session / "ended").exists()]
        journals = {
            f"runtime.{'.'.join(process.relative_to(runtime).parts)}.{kind}": [process / kind]
            for process in processes
            for kind in ("requests", "data")
            if _is_journal(process / kind)
        }
        for name, directory in (("events", home / Layout.EVENTS), ("store.changes", home / Layout.STORE_CHANGES)):
            if _is_journal(directory):
                journals[name] = [directory]
        if logs := self._logs(runtime):
            journals["logs"] = logs
        return journals

    def _logs(self, runtime: Path) -> list[Path]:
        """The log directory of each instance, in order of discovery."""
        path = self._log.home / Layout.BROKER_INSTANCES
        known = path.read_text().splitlines() if path.exists() else []
        existing = glob.glob("units/*/*/*/log", root_dir=runtime)
        unknown = {name.replace(os.sep, "/") for name in existing}.difference(known)
        new = sorted(name for name in unknown if _is_journal(runtime / name))
        if new:
            try:
                path.parent.mkdir(parents=True, exist_ok=True)
                files.replace(path, "".join(f"{name}\n" for name in known + new).encode(), durable=True)
            except OSError:  # the broker must start on a full disk; the new instances get their partitions later
                new = []
        return [runtime / name for name in known + new]


def _is_journal(directory: Path) -> bool:
    return directory.is_dir() and bool(base_offsets(directory))
