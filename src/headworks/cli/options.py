"""Options and arguments shared by several commands: platform, unit selection and output format."""

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

import click

from headworks.cli.context import CliContext
from headworks.client import Client
from headworks.client.find_home import home_with_node, known_homes, name_of
from headworks.client.responses import Units
from headworks.errors import Error
from headworks.foundation.durations import duration
from headworks.model.label_selectors import read_label
from headworks.model.supervision.selection import Selector
from headworks.names import unit_of
lazy from headworks.client.grant import as_platform
lazy from headworks.names import short

FORMS = ("table", "wide", "json", "jsonl", "yaml", "name")
NO_UNIT = "no unit matches `--label` and `--app`; run `hw ps` to list units"
_NEGATIVE = re.compile(r"-\.?\d[\d.eE+-]*")


class Seconds(click.FloatRange):
    """A number of seconds, or a duration as in configurations: `90`, `90s`, `5m`."""

    name = "number of seconds or duration"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Convert the value to seconds."""
        with suppress(ValueError):
            value = duration(str(value))
        return super().convert(value, param, ctx)


class ValueCommand(click.Command):
    """A command that takes a value: `-3` is a number there, not an option."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse arguments, treating anything that looks like a negative number as a positional argument."""
        ctx.ignore_unknown_options = any(_NEGATIVE.fullmatch(word) for word in args)
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            text = f"{error.format_message()} Put -- before a value that starts with -"
            raise click.UsageError(text, ctx) from None


def _storing_callback(name: str) -> Callable[[click.Context, click.Parameter, Any], None]:
    def callback(context: click.Context, _: click.Parameter, value: Any) -> None:
        if value:
            setattr(context.ensure_object(CliContext), name, value)

    return callback


def known_names(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Complete unit names, then instance names. Empty if the platform does not respond promptly."""
    cli = context.find_object(CliContext) or CliContext()
    try:
        instances = cli.client(read_s=1.0).at_once().names()
    except Error:
        return []
    names = dict.fromkeys([*(short(unit_of(name)) for name in instances), *map(short, instances)])
    return [name for name in names if name.startswith(incomplete)]


def _known_platforms(_: click.Context, __: click.Parameter, incomplete: str) -> list[str]:
    """Names for the shell completion of `--home`."""
    return [name for name in map(name_of, known_homes()) if name.startswith(incomplete)]


def unit_names[Function: Callable[..., Any]](function: Function) -> Function:
    """Adds NAMES: any number of units or instances."""
    return click.argument("names", nargs=-1, shell_complete=known_names)(function)


def unit_name[Function: Callable[..., Any]](*, required: bool = True) -> Callable[[Function], Function]:
    """Adds NAME: one unit or instance."""
    return click.argument("name", required=required, shell_complete=known_names)


def home_option[Function: Callable[..., Any]](function: Function) -> Function:
    """Adds `--home`, for every command that talks to a platform."""
    return click.option(
        "--home",
        metavar="NAME|DIR",
        expose_value=False,
        callback=_storing_callback("home_given"),
        shell_complete=_known_platforms,
        help="Platform name, home directory or ssh://HOST (default: HEADWORKS_HOME, or from the current directory).",
    )(function)


def _keep_node(context: click.Context, _: click.Parameter, name: str | None) -> None:
    if name:
        context.ensure_object(CliContext).home_given = str(home_with_node(name))


def node_option[Function: Callable[..., Any]](function: Function) -> Function:
    """Adds `--node`, for machines with several nodes."""
    text = "Local node to use, if this machine has several (default: HEADWORKS_NODE)."
    return click.option("--node", metavar="NAME", expose_value=False, callback=_keep_node, help=text)(function)


def which_node[Function: Callable[..., Any]](function: Function) -> Function:
    """Adds `--node` to the commands that query all nodes."""
    return _node_option("Only this node (default: all nodes).")(function)


def other_node[Function: Callable[..., Any]](function: Function) -> Function:
    """Adds `--node` to the commands that change something."""
    return _node_option("Target node, or `every` for all nodes.")(function)


def _node_option[Function: Callable[..., Any]](text: str) -> Callable[[Function], Function]:
    return click.option("--node", metavar="NAME", expose_value=False, callback=_storing_callback("node"), help=text)


def move_option[Function: Callable[..., Any]](function: Function) -> Function:
    """Adds `--move` to the commands that apply a configuration or show its effect."""
    text = "Move the platform with this name here from another directory, or rename this directory's platform."
    return click.option("--move", is_flag=True, expose_value=False, callback=_storing_callback("move"), help=text)(
        function
    )


def overwrite_option[Function: Callable[..., Any]](function: Function) -> Function:
    """Adds `--overwrite` to the commands that send a working copy."""
    text = "Over SSH: proceed even if this discards a change that your checkout lacks."
    callback = _storing_callback("overwrite")
    return click.option("--overwrite", is_flag=True, expose_value=False, callback=callback, help=text)(function)


def timeout[Function: Callable[..., Any]](function: Function) -> Function:
    """Adds `--timeout`, for every command that waits."""
    text = "Stop waiting after this long and exit with status 124."
    return click.option("--timeout", "timeout_s", type=Seconds(min=0), metavar="SECONDS", help=text)(function)


def output_options[Function: Callable[..., Any]](function: Function) -> Function:
    """Adds `--home`, `-o` and `--json`, for every command that queries a platform."""
    return home_option(format_options(function))


def search_option[Function: Callable[..., Any]](function: Function) -> Function:
    """Add `--search`, which takes the terms of the console's search fields."""
    text = "Only entries that match these words and labels, ignoring case and accents."
    return click.option("--search", metavar="TERMS", help=text)(function)


def allow_move[Function: Callable[..., Any]](function: Function) -> Function:
    """Add `--allow-move`."""
    text = "Allow units with a volume or `data:` to change nodes. Their data is not copied."
    return click.option("--allow-move", is_flag=True, help=text)(function)


def upgrade_options[Function: Callable[..., Any]](function: Function) -> Function:
    """Add the options shared by `hw upgrade`, `hw rollback` and `hw self-update`."""
    for option in (
        click.option("-d", "--detach", is_flag=True, help="Return without waiting for the result."),
        click.option("--plan", "only_plan", is_flag=True, help="Show the plan without applying it."),
    ):
        function = option(function)
    return timeout(output_options(function))


def format_options[Function: Callable[..., Any]](function: Function) -> Function:
    """Adds only `-o` and `--json`, for commands that need no platform."""
    for option in (
        click.option(
            "--json",
            "_json",
            flag_value="json",
            expose_value=False,
            callback=_storing_callback("form"),
            help="Same as -o json.",
        ),
        click.option(
            "-o",
            "--output",
            type=click.Choice(FORMS),
            expose_value=False,
            callback=_storing_callback("form"),
            help="Output format.",
        ),
    ):
        function = option(function)
    return function


def fitting(client: Client, choice: Selector, names: Sequence[str]) -> list[str]:
    """Filter these instances by `--label` and `--app`."""
    if not any(choice):
        return list(names)
    labels, others = _labels_of(client) if choice.labels else {}, set[str]()
    if any("@" in name for name in names):  # only its own node stores a unit's labels
        others.update(client.fetch(Units, "GET", "/v1/units", names=1, label=choice.labels, app=choice.app)["names"])
    return [
        name for name in names if (name in others if "@" in name else choice.fits(name, labels.get(unit_of(name), {})))
    ]


def _labels_of(client: Client) -> dict[str, dict[str, str]]:
    """The labels of all units of this node."""
    with as_platform():
        units = (client.config(everything=True).get("spec") or {}).get("units") or {}
    return {name: unit.get("labels") or {} for name, unit in units.items()}


def _known_labels(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Labels for shell completion."""
    cli = context.find_object(CliContext) or CliContext()
    try:
        units = _labels_of(cli.client(read_s=1.0).at_once()).values()
    except Error:
        return []
    known = {f"{name}={value}" for labels in units for name, value in labels.items()}
    return sorted(label for label in known if label.startswith(incomplete))


def _validate_labels(_: click.Context, __: click.Parameter, labels: tuple[str, ...]) -> tuple[str, ...]:
    for label in labels:
        read_label(label)
    return labels


def selection_options[Function: Callable[..., Any]](function: Function) -> Function:
    """Adds `--label` and `--app`."""
    function = click.option("-a", "--app", metavar="APP", help="Only units of this app.")(function)
    return click.option(
        "-l",
        "--label",
        "labels",
        metavar="NAME=VALUE",
        multiple=True,
        callback=_validate_labels,
        shell_complete=_known_labels,
        help="Only units with this label, or without it for `NAME!=VALUE`. Repeatable.",
    )(function)
