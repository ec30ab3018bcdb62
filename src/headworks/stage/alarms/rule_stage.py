"""The stage that evaluates all rules of a topic. Its own thread starts and stops them, and reports for all.

The system process hands it the rules through a directory (`host/rule_runs.py`). A rule that needs a process of its own,
as on Windows, is a stage with only that rule.

Read next: `lane.py`, `rule_run.py`.
"""

import logging
import random
import time
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from math import inf

import msgspec

from headworks.errors import Error, NotFound
from headworks.host.rule_runs import RuleLaunch, RuleRuns
from headworks.host.stage_workers import RESTARTS_VARIABLE, RULES_VARIABLE
from headworks.model.alarms.rule_reports import PATH, RuleReceipt, RuleReport
from headworks.model.alarms.rules import KeysToRetire
from headworks.model.stage.specs import STAGE_VARIABLE, StageSpec
from headworks.native.file_changes import DirectoryWatcher
from headworks.native.polling import File, ready
from headworks.stage.alarms.lanes import Lanes
from headworks.stage.alarms.rule_run import RuleRun
from headworks.stage.pollable_event import PollableEvent
from headworks.stage.report_connection import ReportConnection
from headworks.stage.tick.slots import next_slot
from headworks.stage.watchdog import Watchdog
from headworks.unit.calls import Endpoint, variable

EVIDENCE_S = 5.0  # between the reports of all rules, which show that they are being evaluated
RETRY_S = 0.5
ASSEMBLY_S_MAX = 1.0  # at a time, so that the rules that run are attended to
STOP_POLL_S = 0.01
_decode_receipts = msgspec.msgpack.Decoder(list[RuleReceipt]).decode


def post_reports(connection: ReportConnection, reports: Sequence[RuleReport]) -> list[RuleReceipt]:
    """Raises OSError or Error. A stage that runs without a platform discards them."""
    if not connection.path:
        return [RuleReceipt(has_target=True, alarms=KeysToRetire({}))] * len(reports)
    token = random.choice(reports).token  # the request is rejected if this run has just ended
    return _decode_receipts(connection.post(PATH, msgspec.msgpack.encode(reports), token))


class RuleStage:
    """Create it in the context of its stage. `spec` is that of the first rule. See `run_stage` for the rest."""

    def __init__(self, spec: StageSpec, stopping: PollableEvent, fallback: str = "") -> None:
        self._spec, self._stopping, self._fallback = spec, stopping, fallback
        self._files = RuleRuns(path) if (path := variable(RULES_VARIABLE)) else None
        self._socket = Endpoint().path
        self._connection = ReportConnection(self._socket)
        self._woken = PollableEvent()
        self._lanes = Lanes(self._post_alarms, self._woken.set)
        self._runs = dict[str, RuleRun]()
        self._arrivals = deque[RuleRun]()  # that have yet to be assembled
        self._poll_s = inf
        self._evidence_at = self._report_at = 0.0
        self._exit_status = 0

    def run(self, end_s: float) -> int:
        """Run until the stage is stopped, and return its exit status. The rules then have `end_s` to commit."""
        with closing(Watchdog()) as watchdog, closing(self._connection), ExitStack() as watching:
            watcher = None
            if self._files is None:
                self._add("", RuleLaunch({STAGE_VARIABLE: msgspec.json.encode(self._spec).decode()}))
            else:
                watcher = watching.enter_context(closing(DirectoryWatcher()))
                try:
                    watcher.watch(self._files.path)
                except OSError:  # the user's limit is reached
                    self._poll_s = RETRY_S
                self._follow_files(self._files)
                for run in self._arrivals if variable(RESTARTS_VARIABLE) else ():
                    run.log("the shared worker was restarted; resuming from the last commit")
            while not self._stopping.is_set():
                watchdog.feed()
                self._attend()
                self._wait(watcher)
            return self._stop(end_s)

    def _attend(self) -> None:
        self._woken.clear()
        self._assemble_arrivals()
        self._lanes.attend()
        self._report()
        if self._files is None and not self._runs:  # its only rule has failed
            self._exit_status = 1
            self._stopping.set()

    def _wait(self, watcher: DirectoryWatcher | None) -> None:
        """The system process closes the connection when it exits, and its successor needs a report at once."""
        has_news = any(run.has_news for run in self._runs.values())
        due_at = min(self._lanes.due_at, max(self._report_at, 0.0 if has_news else self._evidence_at))
        files: list[File] = [self._stopping, self._woken, *self._connection.sockets]
        files += [watcher.fd] if watcher is not None else []
        wait_s = 0.0 if self._arrivals else min(max(0.0, due_at - time.monotonic()), self._poll_s)
        readable = ready(files, timeout_s=wait_s)
        if self._connection.is_closed_by_peer():
            self._evidence_at = 0.0
        if watcher is not None and self._files is not None and (watcher.fd in readable or self._poll_s < inf):
            watcher.read()
            self._follow_files(self._files)

    # --- starting and stopping rules

    def _follow_files(self, files: RuleRuns) -> None:
        listed = files.list()
        for name in sorted(listed.keys() - self._runs.keys()):
            with suppress(FileNotFoundError):  # its start has failed after all
                self._add(name, files.launch_of(name))
        self._request_stops([run for name, run in self._runs.items() if listed.get(name, True)])

    def _add(self, name: str, launch: RuleLaunch) -> None:
        self._runs[name] = RuleRun(launch, self._fallback)
        self._arrivals.append(self._runs[name])

    def _request_stops(self, runs: Iterable[RuleRun]) -> None:
        leaving = [run for run in runs if not run.stopping.is_set()]
        for run in leaving:
            run.stopping.set()
            if not run.is_assembled and run.exit_status is None:
                run.end()
        if leaving:
            self._lanes.wake()

    def _assemble_arrivals(self) -> None:
        deadline = time.monotonic() + ASSEMBLY_S_MAX
        while self._arrivals and time.monotonic() < deadline:
            if (run := self._arrivals.popleft()).exit_status is None:
                run.assemble()
            if run.is_assembled:
                self._lanes.add(run)

    def _stop(self, end_s: float) -> int:
        deadline = time.monotonic() + end_s
        self._request_stops(self._runs.values())
        while any(run.exit_status is None for run in self._runs.values()) and time.monotonic() < deadline:
            self._woken.clear()
            self._lanes.attend()
            self._woken.wait(STOP_POLL_S)
        self._lanes.join(deadline - time.monotonic())
        return self._exit_status

    # --- reporting

    def _post_alarms(self, reports: Sequence[RuleReport]) -> list[RuleReceipt]:
        """The threads of lanes call this."""
        with closing(ReportConnection(self._socket)) as connection:
            return post_reports(connection, reports)

    def _report(self) -> None:
        now = time.monotonic()
        if now < self._report_at:
            return
        is_for_all = now >= self._evidence_at
        runs = {name: run for name, run in self._runs.items() if run.has_news or is_for_all}
        reports = list(map(_report_of, runs.values()))
        try:
            receipts = post_reports(self._connection, reports) if reports else []
        except NotFound:
            logging.error("the system process is of an earlier release, which starts each rule by itself")
            self._exit_status = 1
            self._stopping.set()
        except OSError, Error:
            self._evidence_at, self._report_at = 0.0, time.monotonic() + RETRY_S
        else:
            self._confirm(runs, reports, receipts)
            if is_for_all:
                self._evidence_at = next_slot(now, EVIDENCE_S)

    def _confirm(
        self, runs: Mapping[str, RuleRun], reports: Sequence[RuleReport], receipts: Sequence[RuleReceipt]
    ) -> None:
        for (name, run), report, receipt in zip(runs.items(), reports, receipts, strict=True):
            if report.exit_status is not None:
                del self._runs[name]
            if report.status is None:
                continue
            run.confirm(receipt)
            if report.status.target is not None and not receipt.has_target:  # the system process does not know the run
                self._report_at = time.monotonic() + RETRY_S
            run.send_requests()


def _report_of(run: RuleRun) -> RuleReport:
    """A rule is ready once its stage reports it, or the last of thousands would exceed the time limit of its start."""
    run.has_news = False
    if run.exit_status is not None:
        return RuleReport(run.token, exit_status=run.exit_status)
    return RuleReport(run.token, run.status() if run.is_assembled else None)
