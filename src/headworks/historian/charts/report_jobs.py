"""Computes reports and exports in time slices. `console/reports.py` limits their number and cancels abandoned ones."""

import tempfile
import time
from collections.abc import Generator
from pathlib import Path
from typing import Any

import msgspec

from headworks.client import Client
from headworks.client.store_file import stored_units
from headworks.config.known_secrets import KnownSecrets
from headworks.errors import Refused
from headworks.extras import is_installed
from headworks.foundation.installer import install_command
from headworks.model.history.reports import ReportSpec
from headworks.native.programs import lower_priority
from headworks.operations.applied_spec import applied_spec, report_named
from headworks.roles import check_topic, is_internal_topic
lazy from headworks.historian.charts.histories import Histories
lazy from headworks.historian.exports import files, request, table
lazy from headworks.historian.reports import ranges, running, serving

SLICE_S = 0.5


class ReportJob(msgspec.Struct, frozen=True):
    """`request` has the parameters of the URL. `action` is `list`, `cancel` or the format of the result."""

    action: str
    id: int = 0
    request: dict[str, str] = {}
    is_admin: bool = False
    is_export: bool = False


class ReportJobs:
    """The unfinished reports and exports."""

    def __init__(self, home: Path, scratch: Path) -> None:
        self._client = Client(home).at_once()
        self._secrets = KnownSecrets(home, lambda: stored_units(home))
        self._scratch = scratch
        self._jobs: dict[int, Generator[str, None, bytes]] = {}
        self._has_low_priority = False

    def respond(self, line: bytes) -> dict[str, Any]:
        """Start or continue a job. The response has either `pending` or `content`."""
        job = msgspec.json.decode(line, type=ReportJob)
        if job.action == "list":
            return {"content": self._listing(job)}
        steps = self._jobs.pop(job.id, None) or self._run(job)
        if job.action == "cancel":
            steps.close()
            return {"content": b""}
        deadline = time.monotonic() + SLICE_S
        try:
            progress = next(steps)
            while time.monotonic() < deadline:
                progress = next(steps)
        except StopIteration as stop:
            return {"content": stop.value}
        self._jobs[job.id] = steps
        return {"pending": progress}

    def _listing(self, job: ReportJob) -> bytes:
        platform = applied_spec(self._client)
        reports = [
            _summary(report) for report in platform.reports if job.is_admin or not is_internal_topic(report.topic)
        ]
        shifts = list(dict.fromkeys(shift.name for shift in platform.shifts))
        listing = {"schema": "hw.reports/1", "reports": reports, "shifts": shifts}
        return msgspec.json.encode(self._secrets.redactor().cleaned(listing))

    def _run(self, job: ReportJob) -> Generator[str, None, bytes]:
        self._scratch.mkdir(mode=0o700, parents=True, exist_ok=True)
        tempfile.tempdir = str(self._scratch)
        return self._export(job) if job.is_export else self._report(job)

    def _export(self, job: ReportJob) -> Generator[str, None, bytes]:
        requested = files.request_of(job.request, job.action)
        if not job.is_admin:
            for signal in requested.signals:
                check_topic(signal.topic)
        export = request.checked(requested, applied_spec(self._client), files.LIMITS[job.action], time.time())
        signals = yield from table.read_table(export, Histories(self._client).open, must_exist=True)
        return (yield from files.file_content(export, signals, job.action, self._secrets.redactor()))

    def _report(self, job: ReportJob) -> Generator[str, None, bytes]:
        if not is_installed("query"):
            message = "cannot compute the report: the extra `reports` is not installed"
            raise Refused(message, hint=install_command("reports"), code="missing_package")
        if not self._has_low_priority:
            lower_priority()
            self._has_low_priority = True
        try:
            request = msgspec.convert(job.request, ranges.ReportRequest)
        except msgspec.ValidationError as error:
            raise Refused(f"cannot compute the report: {error}", hint="use from, until, last and per") from error
        report = report_named(applied_spec(self._client), request.name)
        if not job.is_admin:
            check_topic(report.topic)
        computed = yield from running.run_request(self._client, request, with_overviews=job.action == "xlsx")
        return (yield from serving.response_body(computed, job.action, self._secrets.redactor()))


def _summary(report: ReportSpec) -> dict[str, Any]:
    return {
        "name": report.name,
        "title": report.title,
        "topic": report.topic,
        "per": report.per,
        "period_s": report.period_s,
        "measures": [measure.name for measure in report.measures],
    }
