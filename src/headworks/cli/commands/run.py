"""`hw run`: runs a task now, streams its output and reports the result in the exit status."""

import math
import time
from collections.abc import Callable, Iterable
from functools import lru_cache, partial
from typing import Any

import click

from headworks.cli.commands.logs import Printer
from headworks.cli.commands.units import is_about_this_node, print_result, submit_request
from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.node_logs import follower_of
from headworks.cli.options import other_node, output_options, timeout, unit_name
from headworks.cli.progress import REQUEST, print_output_of_cause
from headworks.client import Client, name_of
from headworks.client.responses import InstanceShape, Request
from headworks.client.waiting import retry_unavailable
from headworks.errors import Error, Refused
from headworks.exit_codes import Exit
from headworks.names import instance_of, run_number, short, short_names
from headworks.operations.drift import warn_of_edits
from headworks.operations.times import ahead, clock
lazy from headworks.host.output.reader import LogQuery
lazy from headworks.host.output.written import is_fully_journaled

QUEUE_POLL_INTERVAL_S = 2.0  # polling interval while a run is queued
OUTPUT_TIMEOUT_S = 30.0  # on a busy disk, a run's last lines can arrive this long after it ends


class _WithArguments(click.Command):
    """A command that accepts the task's arguments only after `--`, so that a second name is not mistaken for one."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments before `--`, and store the rest in `arguments`."""
        separator = args.index("--") if "--" in args else len(args)
        cli_args, task_args = args[:separator], args[separator + 1 :]
        try:
            rest = super().parse_args(ctx, list(cli_args))
        except click.MissingParameter:  # `hw run -d -- NAME`
            rest, task_args = super().parse_args(ctx, [*cli_args, "--", *task_args[:1]]), task_args[1:]
        except click.NoSuchOption as error:
            hint = f"Put task arguments after --, as in `hw run NAME -- {error.option_name}`"
            raise click.UsageError(f"{error.format_message()} {hint}", ctx) from None
        if ctx.params["arguments"]:
            extra = " ".join(ctx.params["arguments"])
            raise click.UsageError(
                f"Only one task can be given. Put its arguments after --, as in `hw run NAME -- {extra}`", ctx
            )
        ctx.params["arguments"] = tuple(task_args)
        return rest


@declare(role=("operator", "deployer"), in_app=True, recorded="by_api")
@click.command(cls=_WithArguments)
@unit_name()
@click.argument("arguments", nargs=-1, metavar="[-- ARGUMENTS]")
@click.option("-d", "--detach", is_flag=True, help="Return without following the output.")
@click.option(
    "--at", metavar="WHEN", help="Schedule the run and return immediately: `2h`, `14:05` or `2026-12-24 18:00`."
)
@click.option(
    "--again",
    metavar="[RUN]",
    is_flag=False,
    flag_value="last",
    help="Reuse the records, files, arguments and scheduled time of RUN, such as main/load#5 (default: the latest "
    "failed run).",
)
@other_node
@timeout
@output_options
@click.pass_obj
def run(cli: CliContext, /, name: str, detach: bool, timeout_s: float | None, **options: Any) -> None:
    """Run a task now and follow its output.

    ARGUMENTS are appended to the task's command for this run and its retries. A shell script such as `[sh, -c, '…']`
    receives them as $1, $2 and so on.

    Exits with status 0 if the task succeeds, and with 1 otherwise. With `--json`, the task's output goes to stderr, and
    the completed request is printed on stdout.
    """
    client = cli.client(node=cli.node)
    if is_about_this_node(cli, [name]):
        warn_of_edits(cli.message, client)
    at, again = options["at"], options["again"]
    if at is not None and again is not None:
        raise click.UsageError("`--again` cannot be combined with `--at`")
    args: dict[str, Any] = {} if at is None else {"at": ahead(at, time.time())}
    if again is not None:
        args = {"again": again}
    if options["arguments"]:
        if again is not None:
            raise click.UsageError("`--again` reuses the original arguments and does not accept new ones")
        args["arguments"] = [readable(argument) for argument in options["arguments"]]
    request = submit_request(cli, client, "run", [name], **args)
    turn = _Turn(cli, client, name, request)
    if detach or at is not None:
        turn.update()
        print_result(cli, request)
        if at is not None:
            cli.message(f"{name} will run at {clock(args['at'])}")
        return
    try:
        request = _follow(cli, client, turn, timeout_s)
    except KeyboardInterrupt:
        cli.message(f"\n{name} keeps running; follow it with `hw logs -f {name}` or stop it with `hw stop {name}`")
        raise
    if not cli.is_person:
        print_result(cli, request)
        return
    has_failed = request["status"] == "failed"
    cli.message(request["result"], "red" if has_failed else "")
    if has_failed:
        raise click.exceptions.Exit(Exit.FAILED)


def readable(argument: str) -> str:
    """Return the argument, or raise Refused if it is not valid UTF-8."""
    try:
        argument.encode()
    except UnicodeEncodeError:
        raise Refused(
            "cannot pass an argument that is not UTF-8", hint="rename the file, or pass its directory"
        ) from None
    return argument


class _Turn:
    """Reports what a requested run is waiting for, or which run it replaces."""

    def __init__(self, cli: CliContext, client: Client, name: str, request: Request) -> None:
        self._cli, self._client, self._name, self.request = cli, client, name, request
        self._reported = ""
        self._next_at = 0.0  # infinite once the run has started

    def update(self) -> None:
        """Print the run's queue status if it has changed."""
        if self.request["status"] != "open" or time.monotonic() < self._next_at:
            return
        try:
            unit = self._client.at_once().unit(self._name)
        except Error:  # the status is only informational
            return
        has_started, status = turn_of(unit["instances"], self.request)
        self._next_at = math.inf if has_started else time.monotonic() + QUEUE_POLL_INTERVAL_S
        if status and status != self._reported:
            self._cli.message(short_names(status))
            if not has_started and not self._reported:
                print_output_of_cause(self._cli, self._client.at_once(), self._name)
            self._reported = status


def turn_of(instances: Iterable[InstanceShape], request: Request) -> tuple[bool, str]:
    """Whether the requested run has started, and a note on what it replaces or waits for. Pure."""
    prefix = f"run requested by {request['by']}"
    for instance in instances:
        runs = [
            run for run in (instance["run"], instance["last"]) if run is not None and run["request"] == request["id"]
        ]
        if runs:
            detail = runs[0]["cause"].removeprefix(prefix).removeprefix(", ")
            notes = [f"{short(runs[0]['id'])} starts {detail}"] if detail.startswith("in place of") else []
            retries = [cause for cause in instance["waiting"] if cause.startswith("retry ")]
            return True, "; ".join([*notes, *(f"next in the queue is {cause}" for cause in retries[:1])])
    for instance in instances:
        if any(cause.startswith(prefix) for cause in instance["waiting"]):
            run, unit = instance["run"], instance["unit"]
            reason = f"{short(run['id'])} is still running" if run is not None else unit["reason"] or unit["found"]
            return False, f"{short(name_of(unit))} is queued: {reason}"
    return False, ""


def _follow(cli: CliContext, client: Client, turn: _Turn, timeout_s: float | None) -> Request:
    """Stream the output of the request's runs until they have ended."""
    request = turn.request
    before: dict[str, int] = request["runs"]  # the newest run of each instance at the time of the request
    deadline = None if timeout_s is None else time.monotonic() + timeout_s
    query = LogQuery(since=request["at"] - 1.0)
    with follower_of(client, list(before), query, lambda text: cli.message(text, "yellow")) as follower:
        printer = Printer(cli, before, raw=len(before) == 1, to_stderr=not cli.is_person)

        @lru_cache
        def is_new(run: str) -> bool:
            return run_number(run) > before.get(instance_of(run), 1 << 60)

        def show() -> bool:
            """Print for at most a second, and return whether output may remain."""
            until = time.monotonic() + 1.0
            while lines := follower.lines():
                printer.print(line for line in lines if is_new(line.run))
                if time.monotonic() > until:
                    return True
            return False

        printer.print(line for line in follower.past() if is_new(line.run))
        while request["status"] == "open":
            if deadline is not None and time.monotonic() > deadline:
                if not cli.is_person:
                    cli.show({"schema": REQUEST, **request}, lambda *_: (), lambda data: [str(data["id"])])
                cli.message(f"timed out after {timeout_s:g} s; the run continues, see `hw requests {request['id']}`")
                raise click.exceptions.Exit(Exit.TIMEOUT)
            turn.update()
            show()
            failed = request["failed"]
            request = retry_unavailable(client, partial(client.request, request["id"], wait_s=0.2))
            if request["failed"] > failed and request["status"] == "open":
                names = " ".join(before)
                cli.message(f"{names} failed and may be retried; see `hw why {names}`")
        local = {name: number for name, number in before.items() if "@" not in name}
        _print_until(lambda: all(is_fully_journaled(client.home, name, number) for name, number in local.items()), show)
        printer.print(line for line in follower.rest() if is_new(line.run))
    return request


def _print_until(is_done: Callable[[], bool], show: Callable[[], bool]) -> None:
    """Print until `is_done()` or for `OUTPUT_TIMEOUT_S`, then drain the remaining output."""
    deadline = time.monotonic() + OUTPUT_TIMEOUT_S
    while not is_done() and time.monotonic() < deadline:
        if not show():
            time.sleep(0.02)
    while show():
        pass
