"""`--wait` of `hw up` and `hw apply`: waits until the units are ready, or reports those that failed."""

import time
from collections.abc import Collection, Sequence

import click

from headworks.cli.context import CliContext
from headworks.cli.progress import Progress, poll_delay_s, print_last_output, print_pending
from headworks.client import Client, name_of
from headworks.client.responses import Units, UnitShape
from headworks.client.waiting import check_writable, retry_unavailable
from headworks.exit_codes import Exit
from headworks.names import short, short_names
from headworks.operations.listener import state_phrase

FAILED_STATES = frozenset({"failed", "retrying", "skipped"})  # states that `--wait` treats as failures
IDLE_STATES = frozenset({"inactive", "done"})
POLL_INTERVAL_S = 0.1
FAILURES_MANY, FAILING_S = 3, 30.0  # give up on a service after this many consecutive failures over this long
TOPICS_TIMEOUT_S = 30.0  # how long `hw up --wait` waits for declared topics
SUBSCRIBING_S, RECONNECTING_S = 30.0, 10.0  # for an MQTT stage without an error, and for one whose broker may be down
STOPPED_GRACE_S = 5.0  # an update stopped for this long counts as failed; until then, a retry may succeed


def wait_until_ready(cli: CliContext, client: Client, timeout_s: float | None = None) -> None:
    """Wait until every service is ready and every on-start task has ended.

    Exits with status 1 on failure, and 124 on timeout.
    """
    deadline = None if timeout_s is None else time.monotonic() + timeout_s
    progress, failure_grace = Progress(cli, ()), WaitForFailing()
    try:
        while True:
            polled_at = time.monotonic()
            response = retry_unavailable(client, lambda: client.fetch(Units, "GET", "/v1/units"))
            check_writable(response, "free disk space; the units then start automatically")
            units = [unit for unit in response["units"] if is_awaited(unit)]
            pending, failed = verdict(units, failure_grace.failing(units, polled_at))
            stopped = [unit for unit in response["units"] if unit.get("update") == "stopped"]
            if not pending or failure_grace.is_over(pending, failed, stopped, polled_at):
                break
            progress.update(units)
            if deadline is not None and time.monotonic() > deadline:
                progress.clear()
                cli.message(f"timed out after {timeout_s:g} s waiting for these units (see `hw why NAME`):")
                print_pending(cli, client.at_once(), [name_of(unit) for unit in pending])
                raise click.exceptions.Exit(Exit.TIMEOUT)
            rest = poll_delay_s(polled_at, POLL_INTERVAL_S)
            time.sleep(rest if deadline is None else max(0.0, min(rest, deadline - time.monotonic())))
    finally:
        progress.clear()
    for unit in stopped:
        message = f"{short(name_of(unit))} keeps the previous configuration: {short(unit['update_reason'])}"
        cli.message(message, "red")
    if stopped:
        cli.message("apply a corrected or the previous configuration; run `hw why NAME` for details")
    _print_failures(cli, client.at_once(), failed, pending)
    if failed or stopped:
        raise click.exceptions.Exit(Exit.FAILED)
    _wait_for_topics(cli, client, min(deadline or float("inf"), time.monotonic() + TOPICS_TIMEOUT_S))
    _wait_for_subscriptions(cli, client, deadline or float("inf"))
    cli.message(f"{cli.platform} is up: all services are ready and all on-start tasks have finished")


def _wait_for_topics(cli: CliContext, client: Client, deadline: float) -> None:
    """Wait until the topics match their declarations, which scripts rely on, unless the broker has a problem."""
    while True:
        polled_at, platform = time.monotonic(), retry_unavailable(client, client.platform)
        if not platform.get("topics_pending") or platform["topics_trouble"]:
            return
        if polled_at > deadline:
            cli.message("the topics do not match their declarations yet; see `hw topic ls`", "yellow")
            return
        time.sleep(poll_delay_s(polled_at, POLL_INTERVAL_S))


def _wait_for_subscriptions(cli: CliContext, client: Client, deadline: float) -> None:
    """A stage is ready before it has subscribed, because an unavailable broker must not block its dependents."""
    started_at = time.monotonic()
    while errors := retry_unavailable(client, client.platform).get("unsubscribed"):
        polled_at = time.monotonic()
        if polled_at > min(deadline, started_at + (RECONNECTING_S if all(errors.values()) else SUBSCRIBING_S)):
            for name, error in sorted(errors.items()):
                cli.message(f"{short(name)} has not subscribed yet{f': {error}' if error else ''}", "yellow")
            return
        time.sleep(poll_delay_s(polled_at, POLL_INTERVAL_S))


def _print_failures(cli: CliContext, client: Client, failed: Sequence[UnitShape], pending: Sequence[UnitShape]) -> None:
    """Print the failed instances with their last output, and those that are still pending."""
    for unit in failed:
        state = unit["found"] if unit["found"] in FAILED_STATES else "failing"
        cli.message(f"{short(name_of(unit))} {state_phrase(state)}: {short_names(unit.get('reason') or '?')}", "red")
        print_last_output(cli, client, [name_of(unit)])
    if failed and pending:
        cli.message("still pending:")
        print_pending(cli, client, [name_of(unit) for unit in pending])
    if failed:
        cli.message(f"run `hw why {short(name_of(failed[0]))}` for details")


class WaitForFailing:
    """Decides when `--wait` gives up on failing units."""

    def __init__(self) -> None:
        self._failing: dict[str, float] = {}  # when each service's current run of failures was first seen
        self._stopped_at = self._failed_at = 0.0

    def failing(self, units: Sequence[UnitShape], now: float) -> set[str]:
        """The services that have kept failing for a while. A few failures are normal while a dependency starts."""
        failures = {name_of(unit): unit.get("failures") or 0 for unit in units if unit["kind"] == "service"}
        ready = {name_of(unit) for unit in units if unit["found"] == "ready"}
        self._failing = {
            name: self._failing.get(name, now) for name, count in failures.items() if count and name not in ready
        }
        return {name for name, at in self._failing.items() if now - at >= FAILING_S and failures[name] >= FAILURES_MANY}

    def is_over(
        self, moving: Sequence[UnitShape], failed: Sequence[UnitShape], stopped: Sequence[UnitShape], now: float
    ) -> bool:
        """Whether to give up although some instances are pending.

        That is the case if an update has stopped, or if some instances have failed and the rest are blocked or slow.
        """
        self._stopped_at = (self._stopped_at or now) if stopped else 0.0
        self._failed_at = (self._failed_at or now) if failed else 0.0
        wait_for_bad = bool(failed) and all(unit["found"] == "waiting" for unit in moving)
        return (
            wait_for_bad
            or bool(stopped and now - self._stopped_at > STOPPED_GRACE_S)
            or bool(failed and now - self._failed_at > FAILING_S)
        )


def is_awaited(unit: UnitShape) -> bool:
    """Whether `--wait` waits for an instance: a service that should be up, or an on-start task."""
    return unit["wanted"] == "up" if unit["kind"] == "service" else unit["on_start"]


def verdict(units: Sequence[UnitShape], failing: Collection[str] = ()) -> tuple[list[UnitShape], list[UnitShape]]:
    """Return the pending and the failed instances. Those in `failing` count as failed. Pure."""
    pending, failed = [], []
    for unit in filter(is_awaited, units):
        if unit["found"] in FAILED_STATES or name_of(unit) in failing:
            failed.append(unit)
        elif unit["kind"] == "task":
            pending += [] if unit["found"] in IDLE_STATES else [unit]
        elif unit["found"] not in ("ready", "done") or unit.get("update") == "pending":
            pending.append(unit)
    return pending, failed
