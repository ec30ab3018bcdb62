"""Journal topics: journals that other processes of the home write, as topics that clients can read and not write.

    runtime.<process>.requests    runtime/<process>/requests     what a runtime process was asked; <process> is boot,
    runtime.<process>.data        runtime/<process>/data         system, or sessions.<id> as long as that one lasts
    events                        runtime/system/data            what happened on the platform
    logs                          runtime/units/<app>/<unit>/<instance>/log    a partition for each instance
    store.changes                 runtime/store/changes          entries of the store that users have changed

The names are reserved, whether the journals are there or not. New journals are found every few seconds. The list in
`runtime/broker/logs` keeps the numbers of instances.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from headworks import files
from headworks.errors import Error
from headworks.home import Layout
from headworks.streams.log.segment import base_offsets

if TYPE_CHECKING:  # commands and the system process need only the names
    from headworks.streams.log.log import Log

LOOK_EVERY_MS = 5000
RESERVED = {"events", "logs", "store.changes", "__consumer_offsets", "__transaction_state"}


def is_reserved(name: str) -> bool:
    """Whether clients may not create this topic."""
    return name in RESERVED or name.startswith("runtime.")


class JournalTopics:
    """Finds journals, and has the log show them as topics."""

    def __init__(self, log: Log) -> None:
        self._log = log
        self._mounted: dict[str, list[Path]] = {}

    def refresh(self) -> None:
        """Mount what is new, forget what is gone."""
        there = self._found()
        for name in self._mounted.keys() - there.keys():
            self._log.unmount(name)
            del self._mounted[name]
        for name, folders in there.items():
            if self._mounted.get(name) != folders:
                try:
                    self._log.mount(name, *folders)
                except Error:  # a journal that cannot be read now may be readable at the next look
                    continue
                self._mounted[name] = folders

    def _found(self) -> dict[str, list[Path]]:
        home, runtime = self._log.home, self._log.home / Layout.RUNTIME
        processes = [runtime / "boot", runtime / "system"]
        processes += [one for one in sorted(runtime.glob("sessions/*")) if not (one / "ended").exists()]
        found = {
            f"runtime.{'.'.join(process.relative_to(runtime).parts)}.{kind}": [process / kind]
            for process in processes
            for kind in ("requests", "data")
            if _is_journal(process / kind)
        }
        for name, folder in (("events", home / Layout.EVENTS), ("store.changes", home / Layout.STORE_CHANGES)):
            if _is_journal(folder):
                found[name] = [folder]
        if logs := self._logs(runtime):
            found["logs"] = logs
        return found

    def _logs(self, runtime: Path) -> list[Path]:
        """One folder for each instance, in the order in which they were first seen."""
        path = self._log.home / Layout.BROKER_INSTANCES
        known = path.read_text().splitlines() if path.exists() else []
        there = [str(folder.relative_to(runtime)) for folder in runtime.glob("units/*/*/*/log") if _is_journal(folder)]
        new = sorted(set(there) - set(known))
        if new:
            try:
                path.parent.mkdir(parents=True, exist_ok=True)
                files.replace(path, "".join(f"{name}\n" for name in known + new).encode(), durable=True)
            except OSError:  # the broker must start on a full disk; the new instances get their partitions later
                new = []
        return [runtime / name for name in known + new]


def _is_journal(folder: Path) -> bool:
    return folder.is_dir() and bool(base_offsets(folder))
