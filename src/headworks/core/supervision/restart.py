"""Decides whether and when to restart a run that has exited.

A crash loop must not overload the machine, and old failures must not penalize a stable unit. The first restart after a
run of at least a second is immediate, and the second waits for `backoff_s`. The delay then doubles with each
consecutive exit, up to a limit. A run that was ready for `reset_after_s` resets the count. After `burst` failures
within `interval_s`, the problem is reported and the unit is retried every `backoff_max_s`, unless it is configured to
give up.

Jitter is derived from the run ID, so units that failed together restart at different times, and a replay makes the same
decisions. Called by core/supervision/supervise.py and core/fold.py.
"""

import zlib

from msgspec import Struct

from headworks.foundation.durations import span
from headworks.model.specs import Restart, UnitSpec
from headworks.model.state import Exit, Instance, Now, Run, Start

CLEAN_SIGNALS = frozenset({"HUP", "INT", "TERM", "PIPE"})
ABORT_SIGNALS = frozenset({"ABRT", "SEGV", "BUS", "FPE", "ILL", "TRAP", "SYS", "QUIT", "XCPU", "XFSZ"})
LONG_RUN_S = 1.0
SPAWN_RETRY_S = 1.0


class RestartLater(Struct, frozen=True):
    """Restart at the given time."""

    at: float
    reason: str  # shown by `hw why`
    slow: bool = False  # show as `retrying` rather than `backoff`, and report it


class NoRestart(Struct, frozen=True):
    """Do not restart automatically."""

    reason: str
    failed: bool


def ended_well(spec: UnitSpec, end: Exit) -> bool:
    """Whether an unrequested exit is a success: status 0, a listed status, or a clean signal to a service."""
    if end.cause != "exit" or not end.known:
        return False
    if end.signal is not None:
        return spec.kind == "service" and end.signal in CLEAN_SIGNALS
    return end.code == 0 or end.code in spec.success_exit


def should_restart(rule: Restart, end: Exit, ok: bool) -> bool:
    """Whether the policy restarts after this exit. Listed statuses take precedence: `prevent`, then `force`."""
    if end.code is not None and end.code in rule.prevent:
        return False
    if end.code is not None and end.code in rule.force:
        return True
    unclean_signal = end.signal is not None and not ok
    broken = end.cause in {"timeout", "watchdog", "health", "resources"} or not end.known
    return {
        "never": False,
        "always": True,
        "on-success": ok,
        "on-failure": not ok,
        "on-abnormal": unclean_signal or broken,
        "on-abort": end.signal in ABORT_SIGNALS,
        "on-watchdog": end.cause == "watchdog",
    }[rule.policy]


def delay_s(rule: Restart, run: Run, consecutive: int) -> float:
    """Seconds to wait after `consecutive` consecutive exits (1 for the first)."""
    if consecutive <= 1 and (run.ran_s or 0.0) >= LONG_RUN_S:
        return 0.0
    wait_s = min(rule.backoff_max_s, rule.backoff_s * rule.factor ** min(max(0, consecutive - 2), 64))
    fraction = zlib.crc32(run.id.encode()) / 0xFFFFFFFF
    return wait_s * (1 + rule.jitter * fraction)


def retry_s(spec: UnitSpec, last: Run, failures: int) -> float:
    """Seconds to wait before a task is retried.

    A failure uses the task's backoff, because a dependency may be unavailable for minutes. An interrupted run uses the
    shorter default of a service.
    """
    if last.exit is not None and last.exit.known and not never_began(last):
        return delay_s(spec.restart, last, last.attempt + 1)
    quick = Restart(factor=spec.restart.factor, jitter=spec.restart.jitter)
    if never_began(last):
        return max(SPAWN_RETRY_S, delay_s(quick, last, failures))
    return delay_s(quick, last, last.attempt + 1)


def is_retried(spec: UnitSpec, run: Run) -> bool:
    """Whether a task's run is retried automatically.

    Failures are retried up to `retries` times, and a run with an unknown exit only if the task is `rerun_safe`. A run
    that never began is retried indefinitely, because no other run has its input.
    """
    if spec.kind != "task" or run.exit is None or run.ok or (run.stop_at is not None and run.stop_kind == "asked"):
        return False
    if run.exit.cause == "records" or run.is_last_try:  # "records": its input no longer exists
        return False
    if never_began(run):
        return True
    if not run.exit.known:
        return spec.rerun_safe
    return run.attempt <= spec.retries


def never_began(run: Run) -> bool:
    """Whether a run had records or files that its program never saw. It does not count as an attempt."""
    end = run.exit
    return run.trigger_input is not None and end is not None and end.cause in {"spawn", "resources"} and end.code != 0


def repeated_start(run: Run, cause: str, now: Now) -> Start:
    """A start that repeats a run with the same input."""
    return Start(
        cause, now.steady, run.nominal_at, run.request, run.attempt,
        trigger_input=run.trigger_input, one_off=run.one_off, again=run.again, arguments=run.arguments,
        after=run.after,
    )  # fmt: skip


def is_interrupted(instance: Instance, run: Run, *, went_down: bool) -> bool:
    """Whether a run was interrupted by a shutdown or a hold.

    A requested run that is then held counts as complete; the request's result reports this.
    """
    if went_down:
        return True
    held = instance.held and run.stop_at is not None and run.stop_kind == "asked"
    return held and (run.trigger_input is not None or run.request is None)


def after_stop(spec: UnitSpec, run: Run, now: Now) -> Start | None:
    """Return a start that repeats an interrupted task, if it is `rerun_safe` or has retries left.

    This does not consume a retry. Runs triggered by the platform start are excluded, because the next one repeats them.
    """
    if not should_rerun(spec, run):
        return None
    return repeated_start(run, f"rerun of {run.id} (interrupted: {run.stop_cause})", now)


def should_rerun(spec: UnitSpec, run: Run) -> bool:
    """Whether `after_stop` repeats an interrupted run."""
    if spec.kind != "task" or run.ok or (run.trigger_input is None and run.nominal_at is None and not run.one_off):
        return False
    has_tries = run.exit is not None and run.exit.known and run.attempt <= spec.retries
    return spec.rerun_safe or has_tries


def reset_after_s(rule: Restart) -> float:
    """How long a run must stay ready to reset the failure count."""
    return rule.reset_after_s if rule.reset_after_s is not None else max(10 * rule.backoff_s, rule.backoff_max_s)


def clears_failures(rule: Restart, run: Run) -> bool:
    """Whether this run was ready long enough to reset the failure count."""
    if run.ready_at is None or run.ended_at is None:
        return False
    return run.ended_at - run.ready_at >= reset_after_s(rule)


def restart(spec: UnitSpec, instance: Instance) -> RestartLater | NoRestart:
    """Apply the restart policy to the last run of a service that should be up."""
    last, rule = instance.last, spec.restart
    assert last is not None and last.exit is not None and last.ended_at is not None
    if not should_restart(rule, last.exit, bool(last.ok)):
        setting = (
            "this status is listed in restart.prevent"
            if last.exit.code in rule.prevent
            else f"restart policy is {rule.policy!r}"
        )
        return NoRestart(f"{last.exit}; {setting}", failed=not last.ok)
    if len(instance.recent) >= rule.burst:
        reason = (
            f"{last.exit}; {len(instance.recent)} failure{'s' if len(instance.recent) > 1 else ''} within "
            f"{rule.interval_s:g} s"
        )
        if rule.on_limit == "fail":
            return NoRestart(reason + ", restart limit reached", failed=True)
        return RestartLater(
            last.ended_at + rule.backoff_max_s, reason + f", retrying every {rule.backoff_max_s:g} s", slow=True
        )
    wait_s = delay_s(rule, last, instance.failures)
    if last.exit.cause == "spawn":  # a missing program, directory or port may become available at any time
        wait_s = max(SPAWN_RETRY_S, wait_s)
        return RestartLater(last.ended_at + wait_s, f"{last.exit}; retrying after {_wait_text(wait_s)}", slow=True)
    streak = f" ({instance.failures} exits in a row)" if instance.failures > 1 else ""
    return RestartLater(last.ended_at + wait_s, f"{last.exit}{streak}; restarting after {_wait_text(wait_s)}")


def _wait_text(wait_s: float) -> str:
    """Format short delays in seconds, including their jitter, and long ones as `1 h 5 min`."""
    return f"{wait_s:.3g} s" if wait_s < 999 else span(wait_s)
