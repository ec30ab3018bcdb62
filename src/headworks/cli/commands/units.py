"""`hw start`, `stop`, `restart`, `reload`, `hold`, `unhold`, `send`: commands that control units.

Each submits one request and waits for its result, except `send`, which delivers a message to running programs over
their channel. `model/supervision/selection.py` defines `--all`, `--label` and `--app` for each verb.
"""

import os
import re
import shlex
import time
import uuid
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, cast

import click

from headworks.cli.context import CliContext, missing_nodes
from headworks.cli.declaration import declare
from headworks.cli.options import other_node, output_options, selection_options, timeout, unit_names
from headworks.cli.progress import REQUEST, print_last_output, until_closed
from headworks.cli.text import Display, scalar
from headworks.client import Client
from headworks.client.responses import PushesSent, Request, Units
from headworks.client.waiting import retry_unavailable
from headworks.errors import NODE_UNAVAILABLE, Error, NotFound, Refused
from headworks.exit_codes import Exit
from headworks.foundation.sizes import first_few
from headworks.model.supervision.selection import Candidates, Selector, targets
from headworks.names import EVERY, abbreviations, short, unit_of
from headworks.operations.applied_files import note_states
from headworks.operations.drift import warn_of_edits
from headworks.roles import Role
lazy from headworks.cli.commands.configuration import applied
lazy from headworks.client.grant import as_platform
lazy from headworks.host.output.files import was_unit

START = """Start units.

A service runs until you stop it, even across platform restarts. `--all` starts the services that start with the
platform, including manually stopped ones. Tasks and services with `trigger: manual` must be named explicitly, and held
units need `hw unhold`."""
STOP = """Stop units.

A stopped service stays down until you start it, even if the platform or the machine restarts. Schedules still start
tasks; `hw hold` prevents that, too."""
RESTART = """Restart units.

Named services are started even if they were stopped; `--all` restarts only running services. A unit that could not
start again, for example because its directory is missing, is left running; the others restart, and the command exits
with status 1. A task reuses the arguments and records of its current run or pending retry."""
RELOAD = """Signal units to reload their configuration.

A service without a `reload:` signal is restarted. A stopped service stays stopped."""
HOLD = """Stop units and prevent further starts.

Instances added during the hold are also held."""
UNHOLD = """Allow held units to start again.

Services start again unless they were stopped before or during the hold."""
UNITS_MAX = 1000  # limit on the number of schedules checked
NAMES_SHOWN_MAX = 3
EXACT_NAMES = "HEADWORKS_EXACT_NAMES"  # for scripts: `hw stop db` never means `db-backup`
DRIFT_CHECKED_VERBS = ("start", "restart", "reload")  # users expect these verbs to pick up an edited file
ALL = {
    "start": "All services that start with the platform.",
    "restart": "All running services.",
    "reload": "All running services.",
    **dict.fromkeys(("stop", "hold", "unhold"), "All units."),
}
NONE = {
    "start": "no service is configured to start with the platform",
    **dict.fromkeys(("restart", "reload"), "no service is running"),
    **dict.fromkeys(("stop", "hold", "unhold"), "there are no units"),
    "pause": "no unit has a schedule or trigger",
    "resume": "no schedule is paused",
}


def _verb(name: str, text: str, role: Role | tuple[Role, ...]) -> click.Command:
    """Build the command for a verb."""

    @declare(role=role, in_app=True, recorded="by_api")
    @click.command(name, help=text)
    @unit_names
    @selection_options
    @click.option("--all", "everything", is_flag=True, help=ALL[name])
    @other_node
    @click.option("-d", "--detach", is_flag=True, help="Return without waiting for the result.")
    @timeout
    @output_options
    @click.pass_obj
    def command(
        cli: CliContext, /, names: tuple[str, ...], detach: bool, timeout_s: float | None, **options: Any
    ) -> None:
        selector, everything = Selector(options["labels"], options["app"]), options["everything"]
        if not names and not everything and not any(selector):
            raise Refused(f"cannot {name}: no units specified", hint=f"specify units, or use `hw {name} --all`")
        client, typed = cli.client(node=cli.node), selection_arguments(names, everything, selector)
        args = {"force": True} if options.get("force") else {}
        if name in DRIFT_CHECKED_VERBS and is_about_this_node(cli, names):
            warn_of_edits(cli.message, client)
        if cli.node is None and (everything or any(selector)):
            names = tuple(select(name, client, () if everything else names, selector))
            if not names:
                print_result(cli, nothing_selected(name))
                return
        if cli.node is None or not (everything or any(selector)):
            request, refused = request_startable(cli, client, name, names, **args)
        else:
            request, refused = (
                submit_with_selector(cli, client, name, () if everything else names, selector, **args),
                None,
            )
        is_incomplete = request.get("incomplete")
        if not detach:
            request = until_closed(cli, client, request, timeout_s=timeout_s)
        if name in ("restart", "reload"):
            note_states(client.home)
        if refused is not None:
            cli.message(refused.message, "red")
        print_result(cli, request)
        if refused is not None:
            raise click.exceptions.Exit(Exit.FAILED)
        if name == "stop" and cli.is_person:
            warn_of_schedules(cli, client, request["targets"], typed)
        if is_incomplete:
            raise click.exceptions.Exit(Exit.UNMET)

    if name not in ("start", "unhold"):
        click.option("--force", is_flag=True, help="Proceed even if a replicated service may lose its quorum.")(command)
    return command


def is_about_this_node(cli: CliContext, names: Sequence[str]) -> bool:
    """Whether a request may affect units of this node, the only ones whose files are available here."""
    return cli.node in (None, EVERY) and not (names and all("@" in name for name in names))


def selection_arguments(names: Sequence[str], everything: bool, choice: Selector) -> str:
    """The command-line arguments that select the same units."""
    labels = [word for label in choice.labels for word in ("-l", label)]
    app = [] if choice.app is None else ["-a", choice.app]
    return shlex.join([*names, *labels, *app, *(["--all"] if everything else [])])


def warn_of_schedules(cli: CliContext, client: Client, targets: Sequence[str], typed: str) -> None:
    """Warn about stopped units that a schedule will start again, and suggest `hw hold`."""
    stopped = {unit_of(name) for name in targets}
    only_unit = next(iter(stopped)) if len(stopped) == 1 else None
    with suppress(Error):
        firings = client.with_nodes_of(targets).at_once().next(only_unit, UNITS_MAX, each=1)["firings"]
        if scheduled := list(dict.fromkeys(short(firing["unit"]) for firing in firings if firing["unit"] in stopped)):
            name_list = first_few(scheduled, NAMES_SHOWN_MAX)
            cli.message(f"schedules will still start {name_list}; use `hw hold {typed}` to prevent that", "yellow")


def submit_request(cli: CliContext, client: Client, verb: str, names: Sequence[str], **args: Any) -> Request:
    """Submit a request, and report which unit each abbreviated name resolved to."""
    if os.environ.get(EXACT_NAMES, "") not in ("", "0") and names:
        _refuse_abbreviations(cli, client, verb, names)
    request_id = uuid.uuid4().hex[:12]  # makes retries idempotent
    submit = partial(client.ask, verb, names, id=request_id, node=cli.node, **args)
    request = retry_unavailable(client, submit, final=NODE_UNAVAILABLE)
    if missing := request.get("unreachable"):
        cli.message(missing_nodes(missing), "yellow")
    for word, name in abbreviations(names, request["targets"]).items():
        cli.message(f"interpreting {word} as {short(name)}", "yellow")
    return request


def _refuse_abbreviations(cli: CliContext, client: Client, verb: str, names: Sequence[str]) -> None:
    """Raise NotFound for a word that is only a prefix of a name."""
    known = client.with_nodes_of(names) if cli.node is None else cli.all_nodes()
    for word, name in abbreviations(names, retry_unavailable(client, partial(known.resolve, *names))).items():
        hint = f"{EXACT_NAMES} requires full names; did you mean {short(name)}?"
        raise NotFound(f"cannot {verb} {word!r}: no such unit", hint=hint, code="no_such_unit")


def submit_with_selector(
    cli: CliContext, client: Client, verb: str, names: Sequence[str], choice: Selector, **args: Any
) -> Request:
    """Submit a request with a selector that each node evaluates, since only it has the labels of its units."""
    chosen = {"labels": list(choice.labels), "app": choice.app} if any(choice) else {"everything": True}
    try:
        return submit_request(cli, client, verb, names, **chosen, **args)
    except NotFound as error:
        if error.code != "nothing_selected":
            raise
        return nothing_selected(verb)


def request_startable(
    cli: CliContext, client: Client, verb: str, names: Sequence[str], **args: Any
) -> tuple[Request, Refused | None]:
    """Submit a request, omitting the units that could not start again unless no others remain.

    Omitted units keep running, and the returned error explains why.
    """
    try:
        return submit_request(cli, client, verb, names, **args), None
    except Refused as error:
        omitted = set(error.detail.get("units", ()))
        remaining = [name for name in client.with_nodes_of(names).resolve(*names) if unit_of(name) not in omitted]
        if not omitted or not remaining:
            raise
        return submit_request(cli, client, verb, remaining, **args), error


def nothing_selected(verb: str) -> Request:
    """The result of a request that selects no units."""
    outcome = {"status": "done", "result": NONE[verb], "ended_at": time.time()}
    request = {"id": "", "verb": verb, "targets": [], "by": "", "at": outcome["ended_at"], "args": {}}
    return cast(Request, {**request, **outcome})


def print_result(cli: CliContext, request: Request) -> None:
    """Print a request's result. If it failed, print the last output of the failed units and exit with status 1."""
    cli.show(
        {"schema": REQUEST, **request}, lambda _, display: request_lines(request, display), lambda _: [request["id"]]
    )
    if request["status"] == "failed":
        if cli.is_person:
            failed = {line.partition(" ")[0] for line in sentences(request)}
            print_last_output(cli, cli.client().at_once(), [name for name in request["targets"] if name in failed])
        raise click.exceptions.Exit(Exit.FAILED)


def request_lines(request: Request, display: Display) -> list[str]:
    """The result of a request, or its ID if it is still open."""
    if request["status"] == "open":
        return [f"{request['verb']} submitted as request {request['id']}"]
    return [display.paint(line, "red" if request["status"] == "failed" else "") for line in sentences(request)]


def sentences(request: Request) -> list[str]:
    """Split a request's result into a sentence per target. A reason may itself contain the separator `; `."""
    targets = "|".join(map(re.escape, request["targets"]))
    return re.split(rf"; (?=(?:{targets})(?:\.\d+)? |and \d+ more$)", request.get("result") or request["status"])


start: Callable[..., Any] = _verb("start", START, role="operator")
stop: Callable[..., Any] = _verb("stop", STOP, role="operator")
restart: Callable[..., Any] = _verb("restart", RESTART, role=("operator", "deployer"))
reload: Callable[..., Any] = _verb("reload", RELOAD, role="operator")
hold: Callable[..., Any] = _verb("hold", HOLD, role="operator")
unhold: Callable[..., Any] = _verb("unhold", UNHOLD, role="operator")


def select(verb: str, client: Client, names: Sequence[str], choice: Selector) -> list[str]:
    """The names that `hw VERB` applies to with `--all`, `--label` or `--app`."""
    with as_platform():  # only the instances that the caller may list are candidates
        spec = applied(client, everything=True)
    instances = client.fetch(Units, "GET", "/v1/units")["units"]
    units = {} if spec is None else spec.units
    return targets(verb, names, choice, Candidates(instances, units, time.time(), partial(was_unit, client.home)))


@declare(role="admin", recorded="by_api")
@click.command()
@click.argument("name")
@click.argument("kind")
@click.argument("data", nargs=-1, metavar="[KEY=VALUE]...")
@output_options
@click.pass_obj
def send(cli: CliContext, name: str, kind: str, data: tuple[str, ...]) -> None:
    """Send a message to running units.

    NAME is a unit or an instance. KIND is a message type that the program handles through the unit API, such as `drain`
    or `log-level`.
    """
    if malformed := [part for part in data if "=" not in part]:
        raise Refused(f"cannot parse `{malformed[0]}`", hint="use KEY=VALUE")
    client = cli.client()
    payload = {key: scalar(value) for key, _, value in (part.partition("=") for part in data)}
    body = {"targets": [name], "kind": kind, "data": payload}
    cli.show(
        client.fetch(PushesSent, "POST", "/v1/pushes", body),
        push_lines,
        lambda shown: [entry["run"] for entry in shown["sent"]],
    )


def push_lines(response: PushesSent, display: Display) -> list[str]:
    """`hw.pushes-sent/1` as a line per run."""
    return [f"queued `{entry['push']['kind']}` for {short(entry['run'])}" for entry in response["sent"]]
