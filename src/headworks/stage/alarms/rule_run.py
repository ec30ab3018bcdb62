"""The run of one rule within its stage: its credentials, its log, its failures and the status that it reports."""

import logging
import os
import threading
import time
from collections import ChainMap
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar, copy_context

from msgspec.structs import replace

from headworks.errors import Error
from headworks.foundation.durations import backoff_s
from headworks.host.rule_runs import RuleLaunch
from headworks.model.alarms.rule_reports import RuleReceipt, RuleStatus
from headworks.model.stage.specs import TargetState
from headworks.stage import delivery, incidents, memory
from headworks.stage.alarms.rule_delivery import RuleDelivery
from headworks.stage.assemble import deliveries_of, settings
from headworks.stage.reporter import initial_targets, status_line, updated, without_counts
from headworks.stage.run_context import RunContext, current_run, run_context
from headworks.stage.tick.slots import next_slot
from headworks.unit.calls import run_variables, variable

_log_path = ContextVar("rule_log_path", default="")


def _divert(record: logging.LogRecord) -> bool:
    """Append a rule's lines to its own log. The file is not kept open, because a stage may have thousands."""
    if not (path := _log_path.get()):
        return True
    with suppress(OSError), open(path, "a", errors="backslashreplace") as file:  # a full disk
        file.write(f"{logging.Formatter().format(record)}\n")
    return False


log = logging.getLogger("headworks")
log.addFilter(_divert)


class RuleRun:
    """Create it in the context of the stage. It has a `delivery` once it `is_assembled`.

    One lane at a time runs it. The stage's own thread only reports it, and sets `stopping`.
    """

    def __init__(self, launch: RuleLaunch, fallback: str = "") -> None:
        self.stopping = threading.Event()
        self.exit_status: int | None = None
        self.retry_at = 0.0
        self._failures = 0
        self._sent: tuple[TargetState, str] | None = None  # what the system process has
        self._news: object = None
        self.has_news = True
        self.is_assembled = False
        self._fallback = fallback
        self._context = copy_context()
        self._context.run(self._enter, launch)
        self._reporting_context = self._context.copy()  # a context can be entered by only one thread

    def _enter(self, launch: RuleLaunch) -> None:
        run_variables.set(ChainMap(launch.variables, run_variables.get(os.environ)))  # type: ignore[arg-type]
        run_context.set(RunContext(current_run().unit))
        _log_path.set(launch.log_path)
        self.token = variable("HEADWORKS_TOKEN")

    def assemble(self) -> None:
        """Create the delivery, or end the run."""
        self._context.run(self._assemble)
        self.has_news = True

    def _assemble(self) -> None:
        try:
            spec = settings()
            (rule,) = deliveries_of(spec, 1, self.stopping)
        except Error as error:
            log.error("%s%s", error.message, f"\n  {error.hint}" if error.hint else "")
            self.exit_status = 1
        else:
            assert isinstance(rule, RuleDelivery)
            self.delivery = rule
            (self._target,) = initial_targets(spec, self._fallback)
            self.is_assembled = True

    # --- in its lane

    def call[T](self, function: Callable[[], T]) -> T:
        """Call a function with the rule's credentials and log."""
        return self._context.run(function)

    def attempt(self, step: Callable[[], object]) -> bool:
        """Run a step. If it fails, the rule is closed, and has either a time to retry or an exit status."""
        try:
            self._context.run(step)
        except Exception as error:
            self.fail(error)
            return False
        return True

    def fail(self, error: Exception) -> None:
        """See `attempt`. The retries of all rules are on a grid, so that those of one outage open together."""
        if isinstance(error, Error):
            self._failures = self._failures + 1 if self.delivery.progress.problem else 1
            self._context.run(self.delivery.suspend, error, self._failures)
            wait_s = backoff_s(self._failures, delivery.BACKOFF_S, delivery.BACKOFF_S_MAX)
            self.retry_at = next_slot(time.monotonic() + wait_s / 2, wait_s)
        else:
            self._context.run(log.error, "the rule has failed", exc_info=error)
            self.end(1)
        self.has_news = True

    def end(self, exit_status: int = 0) -> None:
        """Close the rule for good."""
        if self.is_assembled:
            self._context.run(self.delivery.close)
        self._context.run(incidents.flush)
        self.exit_status = exit_status
        self.has_news = True

    def note_turn(self) -> bool:
        """Mark the status for the next report. Returns whether that is urgent, because the alarms have changed."""
        self.has_news = True
        previous, self._news = self._news, (self.delivery.alarms, self.delivery.progress.problem)
        return self._news != previous

    # --- in the stage's thread

    def log(self, line: str) -> None:
        """Write a line to the rule's log."""
        self._reporting_context.run(log.warning, "%s", line)

    def status(self) -> RuleStatus:
        """Complete only if the system process lacks more than the counts. `confirm` should follow."""
        rule = self.delivery
        self._target = updated(self._target, rule)
        self._reported = without_counts(self._target), status_line([rule])
        status = RuleStatus(rule.counts, rule.evaluated_s)
        return status if self._reported == self._sent else replace(status, target=self._target, line=self._reported[1])

    def confirm(self, receipt: RuleReceipt) -> None:
        """Take the response to the last status."""
        self._sent = self._reported if receipt.has_target else None
        self.has_news |= not receipt.has_target

    def send_requests(self) -> None:
        """Send the incidents and facts that have had to wait."""
        self._reporting_context.run(incidents.send_pending)
        self._reporting_context.run(memory.send_pending)
