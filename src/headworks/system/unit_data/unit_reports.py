"""Maintains `reports.json`, a file in each instance's directory that all users can read.

    {"last_report": 1789.5, "reports": [{"report_time": 1789.5, "kind": "exit", "run": "main/web#3", "report": {…}}, …]}

The platform reports each start (`spawn`), each `exit` and, once a minute, a run's usage (`resources`). Units add their
`own` reports, as text or as base64-encoded bytes. Each kind has a separate ring buffer, so none can evict another. The
file is replaced atomically, so it is readable at any time, even after a crash.

The platform's reports are derived from the state, again after a restart, and deduplicated by ID, so none is lost or
repeated. Called by `unit_data.py`. Format: docs/contributors/formats/unit-data.md.
"""

import asyncio
import base64
import secrets
from collections.abc import Collection, Iterable, Mapping, Sequence
from concurrent.futures import Future
from pathlib import Path
from typing import Any

import msgspec

from headworks.errors import Refused, Unavailable
from headworks.foundation import files
from headworks.foundation.json_files import read_json
from headworks.host.output.files import directory_of
from headworks.host.output.kept_runs import kept_runs
from headworks.model.report_limits import REPORT_BYTES_MAX
from headworks.model.state import Instance, Now, Run, State
from headworks.names import instance_of, run_number
from headworks.streams.log.journal_writer import JournalWriter

FILE_NAME = "reports.json"
KEPT = {"own": 100, "resources": 60}  # of each kind; `spawn` and `exit` share a ring
KEPT_RUNS = 100
OWN_BYTES_MAX = 4 << 20  # total for the `own` reports of an instance
REPEATED_RUNS_MAX = 16  # with more active runs, only changed usage is reported, because each report rewrites a file
WAITING_MAX = 5000  # queued platform reports, about 3 MB; a unit blocks until its own is written
BATCH_DELAY_S = 0.1  # delay for batching writes


class Report(msgspec.Struct, frozen=True, omit_defaults=True):
    """One entry of the file. `report` is text, base64-encoded bytes, or an object from the platform."""

    report_time: float
    kind: str
    run: str
    report: Any
    id: str
    base64: bool = False


class Reports(msgspec.Struct, frozen=True):
    """The contents of `reports.json`."""

    last_report: float = 0.0
    reports: list[Report] = []
    schema: str = "hw.reports/1"


def reported(data: bytes, run: str, at: float, id: str = "") -> Report:
    """Create the report for data that a unit has sent."""
    if len(data) > REPORT_BYTES_MAX:
        raise Refused(f"cannot accept a report larger than {REPORT_BYTES_MAX >> 20} MiB", code="too_large")
    id = id or secrets.token_hex(8)
    try:
        return Report(at, "own", run, data.decode(), id)
    except UnicodeDecodeError:
        return Report(at, "own", run, base64.b64encode(data).decode(), id, base64=True)


def derived(instance: Instance, now: Now) -> list[Report]:
    """Derive the spawn and exit reports of an instance's last two runs, in order."""
    reports = []
    for run in (instance.last, instance.run):
        if run is None:
            continue
        if run.started_at is not None:
            reports.append(_run_report(run, "spawn", run.started_at, {"pid": run.pid, "cause": run.cause}, now))
        if run.exit is not None and run.ended_at is not None:
            end = {"code": run.exit.code, "signal": run.exit.signal, "oom": run.exit.oom, "known": run.exit.known}
            details = {**end, "ok": run.ok, "ran_s": run.ran_s, "text": str(run.exit)}
            reports.append(_run_report(run, "exit", run.ended_at, details, now))
    return reports


def resources(run: str, cpu_percent: float | None, rss_bytes: int, now: Now) -> Report:
    """Create a resource usage report."""
    usage = {"cpu_percent": cpu_percent, "rss_bytes": rss_bytes}
    return Report(round(now.wall, 3), "resources", run, usage, f"resources:{now.wall:.0f}")


def _run_report(run: Run, kind: str, at: float, details: dict[str, Any], now: Now) -> Report:
    return Report(round(at + now.wall - now.steady, 3), kind, run.id, details, f"{kind}:{run.id}:{run.platform_start}")


def merged(old: Reports, new: Sequence[Report], kept_runs: Collection[int] = ()) -> Reports:
    """Append new reports, skipping duplicates and evicting the oldest of each ring.

    The reports of `kept_runs` are never evicted and do not count towards the limits.
    """
    existing_ids = {report.id for report in old.reports}
    fresh = [report for report in new if report.id not in existing_ids]
    if not fresh:
        return old
    remaining = {"runs": KEPT_RUNS, **KEPT}
    own_bytes = OWN_BYTES_MAX
    kept = []
    for report in reversed([*old.reports, *fresh]):
        if kept_runs and run_number(report.run) in kept_runs:
            kept.append(report)
            continue
        ring = report.kind if report.kind in KEPT else "runs"
        own_bytes -= len(report.report) if report.kind == "own" else 0
        remaining[ring] -= 1
        if remaining[ring] >= 0 and (own_bytes >= 0 or report.kind != "own"):
            kept.append(report)
    return Reports(fresh[-1].report_time, kept[::-1])


def read(path: Path) -> Reports:
    """Read the file, treating a missing or corrupt one as empty."""
    return read_json(path, Reports) or Reports()


Waiting = tuple[str, Report, Future[None] | None]  # instance, report, and the future of a waiting caller


class Reporter:
    """Writes the files of all instances."""

    def __init__(self, home: Path) -> None:
        self._home = home
        self._writer = JournalWriter(self._write, late_s=BATCH_DELAY_S)
        self._unwritten: dict[str, list[Report]] = {}  # reports from failed writes, by instance
        self._derived_ids: dict[str, list[str]] = {}  # instance: IDs of the last derived reports
        self._last_usage: dict[str, tuple[float | None, int]] = {}  # run: last measured usage

    def path(self, instance: str) -> Path:
        """The file of an instance."""
        return directory_of(self._home, instance) / FILE_NAME

    def update(self, state: State, names: Iterable[str], now: Now) -> None:
        """Queue the new spawn and exit reports of these instances."""
        for name in names:
            instance = state.instances.get(name)
            if instance is None:
                self._derived_ids.pop(name, None)
                continue
            reports = derived(instance, now)
            reported_ids = self._derived_ids.get(name, [])
            if fresh := [report for report in reports if report.id not in reported_ids]:
                self.add(name, fresh)
                self._derived_ids[name] = [report.id for report in reports]

    def add_usage(self, used: Mapping[str, tuple[float | None, int]], now: Now) -> None:
        """Report the CPU percentage and resident bytes of all active runs."""
        previous, self._last_usage = self._last_usage if len(used) > REPEATED_RUNS_MAX else {}, dict(used)
        for run, usage in used.items():
            if previous.get(run) != usage:
                self.add(instance_of(run), [resources(run, *usage, now)])

    def add(self, instance: str, reports: list[Report]) -> None:
        """Queue reports, or drop them if the queue is full. The history also records each run."""
        if len(self._writer) < WAITING_MAX:
            self._writer.put(*((instance, report, None) for report in reports))

    async def write(self, instance: str, report: Report) -> None:
        """Write a report and wait until it is in the file."""
        done = Future[None]()
        self._writer.put((instance, report, done))
        await asyncio.to_thread(self._writer.flush)
        done.result()

    async def run(self) -> None:
        """Write queued reports until cancelled."""
        await self._writer.run()

    def _write(self, waiting: list[Waiting]) -> None:
        by_instance: dict[str, list[Waiting]] = {}
        for item in waiting:
            by_instance.setdefault(item[0], []).append(item)
        for instance, items in by_instance.items():
            new = [*self._unwritten.pop(instance, ()), *(report for _, report, _ in items)]
            error = self._add_to_file(self.path(instance), new)
            if error is not None:  # disk full: retry the platform's reports with the next write
                self._unwritten[instance] = [report for report in new if report.kind != "own"][-KEPT_RUNS:]
            for done in (done for _, _, done in items if done is not None):
                done.set_exception(error) if error is not None else done.set_result(None)

    def _add_to_file(self, path: Path, new: list[Report]) -> Unavailable | None:
        try:
            old = read(path)
            if (updated := merged(old, new, kept_runs(path.parent))) is not old:
                try:
                    files.replace(path, msgspec.json.encode(updated), durable=False)
                except FileNotFoundError:
                    path.parent.mkdir(mode=0o750, parents=True, exist_ok=True)
                    files.replace(path, msgspec.json.encode(updated), durable=False)
        except OSError as error:
            return Unavailable(f"cannot save the report: {error.strerror}")
        return None

    async def finish(self) -> None:
        """Write the remaining reports before the process exits."""
        await asyncio.to_thread(self._writer.close)
