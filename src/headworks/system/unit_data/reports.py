"""Reports: a file for each instance that all users can read: `reports.json` in its folder.

    {"last_report": 1789.5, "reports": [{"report_time": 1789.5, "kind": "exit", "run": "main/web#3", "report": {…}}, …]}

The platform reports each start (`spawn`), each end (`exit`) and, once a minute, what a run uses (`resources`). Units
add their own reports (`own`): text, or any bytes, which are then marked as base64. Each kind has its own ring, so that
none displaces another. The file is replaced as a whole, so it can be read at any moment, even after a crash.

What the platform reports is derived from the state, again after a restart, and each report has an id: nothing is missed
and nothing is there twice. Who calls this: `unit_data.py`. Format: docs/contributors/formats/reports.md.
"""

from __future__ import annotations

import asyncio
import base64
import secrets
from collections.abc import Collection, Iterable, Mapping, Sequence
from concurrent.futures import Future
from pathlib import Path
from typing import Any

import msgspec

from headworks import files
from headworks.errors import Refused, Unavailable
from headworks.host.output.files import folder_of
from headworks.host.output.kept_runs import kept_runs
from headworks.model.report_limits import REPORT_BYTES_MAX
from headworks.model.state import Instance, Now, Run, State
from headworks.names import instance_of, run_number
from headworks.streams.log.journal_writer import JournalWriter

FILE_NAME = "reports.json"
KEPT = {"own": 100, "resources": 60}  # of each kind; `spawn` and `exit` share a ring
KEPT_RUNS = 100
OWN_BYTES_MAX = 4 << 20  # all own reports of an instance together
REPEATED_RUNS_MAX = 16  # with more living runs, usage is reported only when it has changed: each report is a new file
WAITING_MAX = 5000  # of the platform's reports, about 3 MB; a unit waits for its own
GATHER_S = 0.1  # reports that come close together are written together


class Report(msgspec.Struct, frozen=True, omit_defaults=True):
    """One entry of the file. `report` is text, base64 of any bytes, or an object of the platform's."""

    report_time: float
    kind: str
    run: str
    report: Any
    id: str
    base64: bool = False


class Reports(msgspec.Struct, frozen=True):
    """The file."""

    last_report: float = 0.0
    reports: list[Report] = []
    schema: str = "hw.reports/1"


def reported(data: bytes, run: str, at: float, id: str = "") -> Report:
    """What a unit says."""
    if len(data) > REPORT_BYTES_MAX:
        raise Refused(f"cannot accept a report larger than {REPORT_BYTES_MAX >> 20} MiB", code="too_large")
    id = id or secrets.token_hex(8)
    try:
        return Report(at, "own", run, data.decode(), id)
    except UnicodeDecodeError:
        return Report(at, "own", run, base64.b64encode(data).decode(), id, base64=True)


def derived(instance: Instance, now: Now) -> list[Report]:
    """What the state says about the last two runs of an instance, in order."""
    reports = []
    for run in (instance.last, instance.run):
        if run is None:
            continue
        if run.started_at is not None:
            reports.append(_of(run, "spawn", run.started_at, {"pid": run.pid, "cause": run.cause}, now))
        if run.exit is not None and run.ended_at is not None:
            end = {"code": run.exit.code, "signal": run.exit.signal, "oom": run.exit.oom, "known": run.exit.known}
            told = {**end, "ok": run.ok, "ran_s": run.ran_s, "text": str(run.exit)}
            reports.append(_of(run, "exit", run.ended_at, told, now))
    return reports


def resources(run: str, cpu_percent: float | None, rss_bytes: int, now: Now) -> Report:
    """What a run uses."""
    told = {"cpu_percent": cpu_percent, "rss_bytes": rss_bytes}
    return Report(round(now.wall, 3), "resources", run, told, f"resources:{now.wall:.0f}")


def _of(run: Run, kind: str, at: float, told: dict[str, Any], now: Now) -> Report:
    return Report(round(at + now.wall - now.steady, 3), kind, run.id, told, f"{kind}:{run.id}:{run.platform_start}")


def merged(old: Reports, new: Sequence[Report], kept_runs: Collection[int] = ()) -> Reports:
    """The file with new reports at its end, without those it has already, and without the oldest of each ring. Those of
    `kept_runs` stay, and do not count.
    """
    known = {report.id for report in old.reports}
    fresh = [report for report in new if report.id not in known]
    if not fresh:
        return old
    left = {"runs": KEPT_RUNS, **KEPT}
    own_bytes = OWN_BYTES_MAX
    kept = []
    for report in reversed([*old.reports, *fresh]):
        if kept_runs and run_number(report.run) in kept_runs:
            kept.append(report)
            continue
        ring = report.kind if report.kind in KEPT else "runs"
        own_bytes -= len(report.report) if report.kind == "own" else 0
        left[ring] -= 1
        if left[ring] >= 0 and (own_bytes >= 0 or report.kind != "own"):
            kept.append(report)
    return Reports(fresh[-1].report_time, kept[::-1])


def read(path: Path) -> Reports:
    """The file; an empty one when there is none, or when it is damaged."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=Reports)
    except (FileNotFoundError, msgspec.DecodeError, UnicodeDecodeError):
        return Reports()


Waiting = tuple[str, Report, Future[None] | None]  # for an instance; who waits for it


class Reporter:
    """Writes the files of all instances."""

    def __init__(self, home: Path) -> None:
        self._home = home
        self._writer = JournalWriter(self._write, late_s=GATHER_S)
        self._late: dict[str, list[Report]] = {}  # what could not be written, by instance
        self._told: dict[str, list[str]] = {}  # instance: ids of what was derived last
        self._used: dict[str, tuple[float | None, int]] = {}  # run: what it used at the last measurement

    def path(self, instance: str) -> Path:
        """The file of an instance."""
        return folder_of(self._home, instance) / FILE_NAME

    def update(self, state: State, names: Iterable[str], now: Now) -> None:
        """Report what is new about these instances."""
        for name in names:
            instance = state.instances.get(name)
            if instance is None:
                self._told.pop(name, None)
                continue
            found = derived(instance, now)
            told = self._told.get(name, [])
            if fresh := [report for report in found if report.id not in told]:
                self.add(name, fresh)
                self._told[name] = [report.id for report in found]

    def add_usage(self, used: Mapping[str, tuple[float | None, int]], now: Now) -> None:
        """Report what all living runs use: processor in percent, and bytes."""
        known, self._used = self._used if len(used) > REPEATED_RUNS_MAX else {}, dict(used)
        for run, usage in used.items():
            if known.get(run) != usage:
                self.add(instance_of(run), [resources(run, *usage, now)])

    def add(self, instance: str, reports: list[Report]) -> None:
        """Have these written soon. They are dropped while the disk cannot keep up; the history has each run, too."""
        if len(self._writer) < WAITING_MAX:
            self._writer.put(*((instance, report, None) for report in reports))

    async def write(self, instance: str, report: Report) -> None:
        """Return when this is in the file."""
        done = Future[None]()
        self._writer.put((instance, report, done))
        await asyncio.to_thread(self._writer.flush)
        done.result()

    async def run(self) -> None:
        """Write what comes; ends by being cancelled."""
        await self._writer.run()

    def _write(self, waiting: list[Waiting]) -> None:
        by_instance: dict[str, list[Waiting]] = {}
        for one in waiting:
            by_instance.setdefault(one[0], []).append(one)
        for instance, some in by_instance.items():
            new = [*self._late.pop(instance, ()), *(report for _, report, _ in some)]
            error = self._add_to_file(self.path(instance), new)
            if error is not None:  # a full disk: what the platform had to say comes with the next report
                self._late[instance] = [report for report in new if report.kind != "own"][-KEPT_RUNS:]
            for done in (done for _, _, done in some if done is not None):
                done.set_exception(error) if error is not None else done.set_result(None)

    def _add_to_file(self, path: Path, new: list[Report]) -> Unavailable | None:
        try:
            old = read(path)
            if (now := merged(old, new, kept_runs(path.parent))) is not old:
                try:
                    files.replace(path, msgspec.json.encode(now), durable=False)
                except FileNotFoundError:
                    path.parent.mkdir(mode=0o750, parents=True, exist_ok=True)
                    files.replace(path, msgspec.json.encode(now), durable=False)
        except OSError as error:
            return Unavailable(f"cannot save the report: {error.strerror}")
        return None

    async def finish(self) -> None:
        """Write what is left; at the end of the process."""
        await asyncio.to_thread(self._writer.close)
